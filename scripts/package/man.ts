/** Generates roost(1) from the binary's own help output, so that no command can be missing. */

/** @param ask runs roost with these arguments, and returns its output */
export function manPage(version: string, ask: (...words: string[]) => string): string {
  return `.TH ROOST 1 "" "roost ${version}" "User Commands"
.SH NAME
roost \\- turns Linux hosts into one cluster of virtual machines
.SH SYNOPSIS
.B roost
.I command
[\\fIoptions\\fR]
.SH DESCRIPTION
${verbatim(ask("help", "--all"))}
For help on a command, run
.B roost
.I command
.B \\-\\-help
.SH ENVIRONMENT
${verbatim(ask("help", "environment"))}
.SH EXIT STATUS
${verbatim(ask("help", "exit-codes"))}
.SH FILES
.TP
.I /etc/roost/config.yaml
Node options for this host (\\fBroost config list\\fR)
.TP
.I /var/lib/roost
Data directory: the node's identity, the cluster state, logs, and local pools
.TP
.I /usr/share/doc/roost
Documentation; start with README.md, or run \\fBroost docs\\fR
.SH SEE ALSO
.BR systemctl (1),
.BR journalctl (1),
.BR virsh (1)
`;
}

/** Escapes backslashes, and leading dots and quotes, which are special to roff. */
function verbatim(text: string): string {
  const lines = text
    .trimEnd()
    .split("\n")
    .map((line) =>
      line
        .replaceAll("\\", "\\e")
        .replaceAll("-", "\\-")
        .replace(/^(?=[.'])/, "\\&"),
    );
  return [".nf", ...lines, ".fi"].join("\n");
}

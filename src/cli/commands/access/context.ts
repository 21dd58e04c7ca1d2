/** roost context: credentials and endpoints for remote access. */
import { notFound, precondition } from "../../../base/errors.ts";
import { parseDurationOption } from "../../../base/text/option-values.ts";
import { formatExpiry } from "../../../base/units.ts";
import type { RoostCommand } from "../../command.ts";
import { readContextCertificate, contextsDir, serializeContext, currentContext, readContext } from "../../client/context.ts";
import type { Io } from "../../io.ts";
import { type Column, printList } from "../../output/format.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { findRow, showRows } from "../../show-rows.ts";

interface ContextRow {
  name: string;
  current: boolean;
  endpoints: string[];
  /** When the certificate expires; null for a context with a token. */
  endsMs: number | null;
}

function contextPath(io: Io, name: string): string {
  return `${contextsDir(io)}/${name}.yaml`;
}

async function describeContext(io: Io, name: string): Promise<ContextRow> {
  const context = await readContext(io, contextPath(io, name));
  const endsMs = (await readContextCertificate(context))?.endsMs ?? null;
  return { name, current: name === (await currentContext(io)), endpoints: context.endpoints, endsMs };
}

function contextColumns(io: Io): Column<ContextRow>[] {
  return [
    { header: "NAME", cell: (row) => row.name },
    { header: "CURRENT", cell: (row) => (row.current ? "yes" : "") },
    { header: "EXPIRES", cell: ({ endsMs }) => (endsMs === null ? "" : formatExpiry(endsMs, io.nowMs())) },
    { header: "ENDPOINTS", cell: (row) => row.endpoints.join(",") },
  ];
}

export function addContextCommands(program: RoostCommand, io: Io, listDir: (path: string) => Promise<string[]>): void {
  const listNames = async (): Promise<string[]> =>
    (await listDir(contextsDir(io))).flatMap((file) => (file.endsWith(".yaml") ? [file.slice(0, -".yaml".length)] : [])).toSorted();
  const context = program
    .command("context")
    .description(
      "Manage contexts. A context is a file with a cluster's addresses and a user's credentials, for using roost from another machine.",
    );
  context
    .command("create")
    .description("Create a context file with a new certificate")
    .option("--out <file>", "Write to this new file, readable only by you (default: standard output)")
    .option("--user <name>", "User to issue the certificate for (default: you, or admin for root on a node)")
    .option("--ttl <duration>", "How long the certificate is valid (default: 1 year)")
    .option("--endpoint <host:port...>", "Addresses to connect to (default: all nodes)")
    .addHelpText(
      "after",
      "\nExample:\n  roost context create --out lab.yaml         # on a node\n  ROOST_CONTEXT=./lab.yaml roost vm list      # on your workstation\n",
    )
    .sessionAction(async (session, options: { out?: string; user?: string; ttl?: string; endpoint?: string[] }) => {
      if (options.out === undefined && io.isWorldReadable(null)) {
        const hint = "use `--out FILE`, which creates a file that only you can read";
        throw precondition("file-permissions", "the output file is world-readable and would expose the private key", hint);
      }
      await using file = options.out === undefined ? null : await io.createFile(options.out);
      const ttlMs = parseDurationOption("--ttl", options.ttl);
      const { createKeyAndRequest } = await import("../../../base/crypto/certificate-request.ts");
      const { keyPem, requestPem } = await createKeyAndRequest();
      const caller = await session.call("UserService", "GetCaller", {});
      const user = options.user ?? (caller.name.startsWith("root@") ? "admin" : caller.name);
      const answer = await session.call("ClusterService", "IssueCertificate", { user, certificateRequest: requestPem, ttlMs });
      const text = await serializeContext({
        name: caller.clusterName === "" ? caller.clusterId : caller.clusterName,
        endpoints: options.endpoint ?? answer.endpoints,
        ca: answer.caCertificate,
        cert: answer.certificate,
        key: keyPem,
        nodes: answer.nodeIds,
        voters: caller.endpoints.filter(({ voter }) => voter).map(({ nodeId }) => nodeId),
        seenMs: io.nowMs(),
      });
      if (!caller.hasUsers)
        io.err(`note: the cluster has no users yet, so ${user} has full access; see \`roost user create --help\` to set up roles\n`);
      if (file === null) return io.out(text);
      await file.write(new TextEncoder().encode(text));
      await file.commit();
    });
  context
    .command("list")
    .description("List saved contexts")
    .action(async (_options: object, command: RoostCommand) => {
      const rows = await Promise.all((await listNames()).map((name) => describeContext(io, name)));
      await printList(io, command.outputFormat(), rows, contextColumns(io), (row) => row);
    });
  context
    .command("show [name]")
    .description("Show a saved context, or the current one")
    .action(async (given: string | undefined, _options: object, command: RoostCommand) => {
      const name = given ?? (await currentContext(io));
      if (name === null) {
        const hint = "list contexts with `roost context list`";
        throw precondition("no-context", "no context is selected, so roost uses the local socket", hint);
      }
      await showRows({ io, format: command.outputFormat() }, [name], {
        what: "context",
        listCommand: "roost context list",
        rows: (await listNames()).includes(name) ? [await describeContext(io, name)] : [],
        matches: () => true,
        columns: contextColumns(io),
        json: (row) => row,
      });
    });
  context
    .command("delete <name...>")
    .summary("Delete saved contexts from this machine")
    .description("Delete saved contexts from this machine. To revoke their credentials as well, use `roost user revoke`.")
    .option(...YES)
    .action(async (names: string[], { yes = false }: { yes?: boolean }) => {
      const lookup = { what: "context", listCommand: "roost context list", rows: await listNames(), matches: Object.is };
      const found = [...new Set(names)].map((name) => findRow(lookup, name));
      const losses = found.map((name) => `Context ${name} and its credentials will be deleted from this machine.`);
      await confirm(io, losses, "Delete?", yes);
      for (const name of found) {
        await io.deleteFile(contextPath(io, name));
        if (name === (await currentContext(io))) await io.deleteFile(`${contextsDir(io)}/current`);
        io.out(`${name}: deleted\n`);
      }
    });
  context
    .command("use <name>")
    .description("Switch to a context (use - for the local socket)")
    .action(async (name: string) => {
      const dir = contextsDir(io);
      if (name !== "-" && !(await listDir(dir)).includes(`${name}.yaml`))
        throw notFound("context", name, `create it with \`roost context create --out FILE\` and save it as ${dir}/${name}.yaml`);
      await io.writeFile(`${dir}/current`, name === "-" ? "" : `${name}\n`);
      io.out(name === "-" ? "Switched to the local socket.\n" : `Switched to context ${name}.\n`);
    });
}

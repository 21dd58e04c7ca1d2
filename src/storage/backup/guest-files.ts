/**
 * Reads the files on a guest's disks. A file system can attack the kernel that mounts it, so libguestfs mounts it in a throwaway VM, its
 * "appliance". That runs in a jail without a network, and what it answers is untrusted.
 */
import { once } from "node:events";
import { glob, mkdir, mkdtemp, writeFile } from "node:fs/promises";
import { createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { addAbortSignal } from "node:stream";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { abortable } from "../../base/async/timeout.ts";
import { notFound, precondition, type RoostError } from "../../base/errors.ts";
import { ignore, markHandled, settled, tryParseJson } from "../../base/failures.ts";
import { startCoprocess } from "../../base/process/coprocess.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { ProgramError, runProgram } from "../../base/process/run.ts";
import { type Infer, list, number, object, oneOf, type Schema, text, validateSchema } from "../../base/schema.ts";
import { sanitizeForeign } from "../../base/text/sanitize.ts";
import {
  type DiskContents,
  diskContentsSchema,
  formatFilesystem,
  type GuestDisks,
  type GuestTree,
  planGuestTree,
} from "../../model/backup/guest-mounts.ts";
import type { NbdAddress } from "../../model/volume/disk.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

/** With these, a listing fits in one API message. */
const MAX_FILES = 5_000;
const MAX_REPLY_LENGTH = 3 * 2 ** 20;
/** How long a request may make no progress. Without KVM, the start alone can take a minute. */
const STALL_MS = 240_000;
/** With KVM, the start takes a few seconds. Where KVM is broken, as on some nested hosts, the appliance hangs instead of failing. */
const KVM_START_MS = 30_000;
const MAX_FSTAB_BYTES = 2 ** 18;

export interface GuestPath {
  /** A device from `filesystems`. Empty: the tree that the guest sees. */
  filesystem: string;
  path: string;
}

const fileType = oneOf("file", "directory", "link", "other");
const entriesSchema = object({
  path: text,
  type: fileType,
  files: list(object({ name: text, type: fileType, sizeBytes: number, modifiedAtMs: number })),
  warnings: list(text),
});
export type Listing = Infer<typeof entriesSchema> & { filesystems: { device: string; type: string; label: string; sizeBytes: number }[] };
const failureSchema = object({ error: text, warnings: list(text) });

/** Answers each line of JSON with another. libguestfs has no bindings for Node, and the output of guestfish is ambiguous for hostile names. */
const SERVER = String.raw`
use strict; use Encode; use IO::Socket::UNIX; use JSON::PP; use Sys::Guestfs;
$SIG{PIPE} = "IGNORE";
open(my $replies, ">&", STDOUT) or die;
my $g = Sys::Guestfs->new;
$g->set_backend("direct");
$g->set_memsize(768);
while (my ($socket, $export) = splice(@ARGV, 0, 2)) {
  $g->add_drive($export, protocol => "nbd", server => ["unix:$socket"], format => "raw", readonly => 1);
}
eval { $g->launch; 1 } or die "its helper VM did not start\n";
$replies->printflush("started\n");
my ($mounted, @warnings, @hidden);

sub last_error { decode_utf8($@ =~ s/^(mount_ro\w*: )+| at -e line .*//gsr) }
sub describe_filesystem {
  my ($device, $type) = @_;
  my %id = eval { $g->blkid($device) };
  +{
    device => decode_utf8($device), type => $type, label => decode_utf8(eval { $g->vfs_label($device) } // ""),
    sizeBytes => 0 + eval { $g->blockdev_getsize64($device) }, lvUuid => eval { $g->is_lv($device) ? $g->lvuuid($device) : "" } // "",
    uuid => $id{UUID} // "", partitionUuid => $id{PART_ENTRY_UUID} // "", partitionLabel => decode_utf8($id{PART_ENTRY_NAME} // ""),
  };
}
sub describe_system {
  my ($device) = @_;
  $g->umount_all;
  $g->mount_ro($device, "/");
  my $fstab = $g->is_file("/etc/fstab", followsymlinks => 1) ? $g->pread("/etc/fstab", ${MAX_FSTAB_BYTES}, 0) : "";
  die "its /etc/fstab is too long\n" if length $fstab >= ${MAX_FSTAB_BYTES};
  +{ device => decode_utf8($device), fstab => decode_utf8($fstab) };
}
sub inspect {
  my %types = $g->list_filesystems;
  my @filesystems = map { describe_filesystem($_, $types{$_}) } grep { $types{$_} !~ /^(swap|unknown)$/ } sort keys %types;
  my @systems = map { eval { describe_system($_) } } eval { $g->inspect_os };
  +{ disks => [$g->list_devices], filesystems => [sort { $b->{sizeBytes} <=> $a->{sizeBytes} } @filesystems], systems => \@systems };
}
sub mount {
  my ($tree) = @_;
  my $key = JSON::PP->new->canonical->encode($tree);
  return if defined $mounted and $mounted eq $key;
  ($mounted, @hidden) = ();
  @warnings = @{ $tree->{warnings} };
  $g->umount_all;
  for my $mount (@{ $tree->{mounts} }) {
    my $path = encode_utf8($mount->{path});
    next if $mount->{device} and eval { $g->mount_ro(encode_utf8($mount->{device}), $path); 1 };
    push @warnings, "$mount->{path} is left out: " . ($mount->{problem} // last_error);
    last if $path eq "/";
    my $real = eval { $g->realpath($path) };
    push @hidden, $real // $path;
    # An empty file system hides the stale files below the mount point, also from links. It ignores its device.
    $g->mount_vfs("ro", "tmpfs", "/dev/sda", $real) if defined $real and $g->is_dir($real);
  }
  $mounted = $key;
}
sub describe {
  my ($name, $stat) = @_;
  my $type = { 4 => "directory", 8 => "file", 10 => "link" }->{ $stat->{st_mode} >> 12 } // "other";
  my $seconds = abs $stat->{st_mtime_sec} < 1e11 ? $stat->{st_mtime_sec} : 0; # a guest can set a time that no client can show
  +{ name => decode_utf8($name), type => $type, sizeBytes => 0 + $stat->{st_size}, modifiedAtMs => 1000 * $seconds };
}
sub answer {
  my ($request) = @_;
  my $out = $request->{socket} && (IO::Socket::UNIX->new($request->{socket}) or die "the download was cancelled\n");
  mount($request->{tree});
  my %reply = (path => "/", type => "directory", files => [], warnings => [@warnings]);
  unless (my @mounts = $g->mounts) {
    return \%reply if $request->{path} eq "/" and not $out;
    die "no file system is mounted\n";
  }
  my $given = encode_utf8($request->{path});
  # NTFS is case-sensitive here, unlike in Windows.
  my $path = eval { $g->realpath($given) } // $g->realpath($g->case_sensitive_path($given));
  my $file = describe($path =~ s{.*/}{}sr, { $g->lstatns($path) });
  my $is_directory = $file->{type} eq "directory";
  die "it is a mount point\n" if not $is_directory and grep { $_ eq $path } @hidden;
  if ($out) {
    die "it is neither a file nor a directory\n" if $file->{type} eq "other";
    my $prefix = $path =~ s{/$}{}r;
    die "the archive would be incomplete; choose a single file system instead\n" if grep { m{^\Q$prefix\E(/|$)} } @hidden;
    open(STDOUT, ">&", $out) or die; # libguestfs takes no other descriptor
    $is_directory ? $g->tar_out($path, "/dev/stdout", numericowner => 1, xattrs => 1, acls => 1) : $g->download($path, "/dev/stdout");
  } elsif ($is_directory) {
    my @names = $g->ls($path);
    push @{ $reply{warnings} }, "only the first ${MAX_FILES} entries are listed; the others open by their path" if my @rest = splice(@names, ${MAX_FILES});
    my @stats = $g->lstatnslist($path, \@names);
    $reply{files} = [map { describe($names[$_], $stats[$_]) } keys @names];
  } else {
    $reply{files} = [$file];
  }
  +{ %reply, path => decode_utf8($path), type => $file->{type} };
}
while (my $line = <STDIN>) {
  my $request = decode_json($line);
  my $reply = eval { $request->{tree} ? answer($request) : inspect() } // { error => last_error, warnings => \@warnings };
  open(STDOUT, ">", "/dev/null");
  $replies->printflush(encode_json($reply), "\n");
}`;

/** Assembles the appliance from the host's packages, unless it is current. That reads the package database, which the jail hides. */
async function buildAppliance(cacheDir: string): Promise<string> {
  const [inputs] = await Array.fromAsync(glob("/usr/lib/*/guestfs/supermin.d"));
  if (inputs === undefined || (await settled(runProgram("perl", ["-MSys::Guestfs", "-e1"], { timeoutMs: STALL_MS }))) === undefined)
    throw precondition("libguestfs-missing", "browsing files needs libguestfs", "install the package libguestfs-perl on every node");
  const path = join(cacheDir, "appliance");
  await mkdir(cacheDir, { recursive: true });
  const options = ["--build", "--if-newer", "--copy-kernel", "--format", "ext2", "--lock", join(cacheDir, "lock")];
  const how = { privileges: PRIVILEGES.guestFilesAppliance, timeoutMs: STALL_MS };
  await runProgram("supermin", [...options, inputs, "-o", path], how).catch((error: unknown) => {
    if (!(error instanceof ProgramError && error.stderr.includes("failed to find a suitable kernel"))) throw error;
    const hint =
      "install one on every node, such as linux-image-amd64 on Debian or linux-image-generic on Ubuntu; the node does not have to boot it";
    throw precondition("kernel-missing", "browsing files needs a kernel package for its helper VM, and this node has none in /boot", hint);
  });
  await writeFile(join(path, "README.fixed"), ""); // how libguestfs recognizes an appliance that is ready
  return path;
}

/** It serves one request at a time. */
export interface GuestFiles extends AsyncDisposable {
  /** Aborts when the appliance has stopped. */
  stopped: AbortSignal;
  /** Follows links. Anything but a directory is listed by itself. */
  list(at: GuestPath): Promise<Listing>;
  /** Yields a file, or a directory as a tar archive. It ends without an error only if that is complete. */
  download(at: GuestPath, signal: AbortSignal): AsyncGenerator<Buffer>;
}

export interface GuestFilesSource extends GuestDisks {
  /** For each of the `targets`. */
  addresses: readonly NbdAddress[];
}

interface Appliance extends AsyncDisposable {
  stopped: AbortSignal;
  /** Where it can reach sockets. */
  dir: string;
  ask<T>(schema: Schema<T>, request: { path: string; tree?: GuestTree; socket?: string }): Promise<T>;
  noteProgress(): void;
}

/** @param usesKvm whether this node runs its guests on KVM */
export async function openGuestFiles(
  source: GuestFilesSource,
  { cacheDir, usesKvm }: { cacheDir: string; usesKvm: boolean },
): Promise<GuestFiles> {
  const image = await buildAppliance(cacheDir);
  await using stack = new AsyncDisposableStack();
  const accelerated = usesKvm ? await startAppliance(image, source.addresses, true).catch(ignore("files-unreadable", null)) : null;
  const appliance = stack.use(accelerated ?? (await startAppliance(image, source.addresses, false)));
  const contents = await appliance.ask(diskContentsSchema, { path: "the disks" });
  const filesystems = contents.filesystems.map(({ device, type, label, sizeBytes }) => ({
    device: formatFilesystem(source, contents, device),
    type,
    label,
    sizeBytes,
  }));
  const ask = async ({ filesystem, path }: GuestPath, socket?: string) =>
    await appliance.ask(entriesSchema, { path, tree: chooseTree(source, contents, filesystem), ...(socket !== undefined && { socket }) });
  const owned = stack.move();
  let downloads = 0;

  return {
    stopped: appliance.stopped,
    list: async (at) => ({ ...(await ask(at)), filesystems }),
    async *download(at, signal) {
      const socket = join(appliance.dir, `download-${downloads++}`);
      // The signal closes both even if the caller abandons this generator. libguestfs then cancels the transfer.
      const receiver = createServer().listen({ path: socket, signal });
      const connected = once(receiver, "connection", { signal: AbortSignal.any([signal, appliance.stopped]) }) as Promise<[Socket]>;
      const done = ask(at, socket);
      markHandled(Promise.allSettled([done, connected]).then(() => receiver.close()));
      const [stream] = await Promise.race([connected, done.then(() => connected)]);
      for await (const data of addAbortSignal(signal, stream)) {
        appliance.noteProgress();
        yield data;
      }
      await done;
    },
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}

function chooseTree(disks: GuestDisks, contents: DiskContents, filesystem: string): GuestTree {
  if (filesystem === "") return planGuestTree(disks, contents);
  const names = contents.filesystems.map(({ device }) => formatFilesystem(disks, contents, device));
  const chosen = contents.filesystems[names.indexOf(filesystem)];
  if (chosen !== undefined) return { mounts: [{ path: "/", device: chosen.device }], warnings: [] };
  throw notFound("file system", filesystem, names.length === 0 ? "the disks have none" : `choose from ${toMessage(names.join(", "))}`);
}

/** Resolves when the appliance has booted. */
async function startAppliance(image: string, disks: readonly NbdAddress[], withKvm: boolean): Promise<Appliance> {
  const dir = await mkdtemp(join(tmpdir(), "roost-files-"));
  const args = ["-e", SERVER, ...disks.flatMap(({ socketPath, exportName }) => [socketPath, exportName])];
  const stop = new AbortController();
  const fail = (reason: string): void =>
    stop.abort(precondition("files-unreadable", `libguestfs failed: ${sanitizeForeign(reason)}`, "try again, or attach the disk to a VM"));
  let onLine: (line: string) => void = () => {};
  const listener = { onLine: (line: string) => onLine(line), onExit: fail };
  const child = startCoprocess("perl", args, listener, {
    privileges: PRIVILEGES.guestFiles,
    files: { read: [image], trusted: [dir, ...(withKvm ? ["/dev/kvm"] : [])], sockets: disks.map(({ socketPath }) => socketPath) },
    env: { LIBGUESTFS_PATH: image, TMPDIR: dir, XDG_RUNTIME_DIR: dir, ...(!withKvm && { LIBGUESTFS_BACKEND_SETTINGS: "force_tcg" }) },
    parentDeathSignal: "KILL",
    maxLineLength: MAX_REPLY_LENGTH,
  });
  stop.signal.addEventListener("abort", () => child.kill());
  await using stack = new AsyncDisposableStack();
  stack.defer(async () => {
    fail("it was stopped");
    await removeTree(dir);
  });
  let watchdog: NodeJS.Timeout | undefined;
  const readLine = async (timeoutMs: number): Promise<string> => {
    using _ = (watchdog = setTimeout(fail, timeoutMs, "it made no progress"));
    return await abortable(new Promise<string>((resolve) => (onLine = resolve)), stop.signal);
  };
  await readLine(withKvm ? KVM_START_MS : STALL_MS);
  const queue = new SerialQueue();
  const owned = stack.move();
  return {
    stopped: stop.signal,
    dir,
    ask: <T>(schema: Schema<T>, request: { path: string }) =>
      queue.run(async () => {
        child.send(JSON.stringify(request));
        const reply = tryParseJson(await readLine(STALL_MS));
        if (validateSchema(schema, reply) !== null) throw toReadError(reply, request.path);
        return reply as T;
      }),
    noteProgress: () => watchdog?.refresh(),
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}

/** The file may be on a file system that is left out, so every error says which those are. */
function toReadError(reply: unknown, path: string): RoostError {
  const invalid = { error: "libguestfs sent an invalid response", warnings: [] };
  const { error, warnings } = validateSchema(failureSchema, reply) === null ? (reply as Infer<typeof failureSchema>) : invalid;
  const hint =
    warnings.length === 0
      ? undefined
      : `${toMessage(warnings.join("; "))}; \`roost backup files\` lists the file systems, and \`--filesystem\` reads one`;
  if (/^(?:realpath|case_sensitive_path): .*(?:no such file|not found|not a directory)/i.test(error)) return notFound("file", path, hint);
  return precondition("files-unreadable", `cannot read ${path}: ${toMessage(error)}`, hint);
}

function toMessage(untrusted: string): string {
  return sanitizeForeign(untrusted.trim()).slice(0, 1_000);
}

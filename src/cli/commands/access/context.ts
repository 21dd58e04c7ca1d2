/** roost context …: which cluster is called from another machine, and as which user. */
import { invalid, notFound, precondition } from "../../../base/errors.ts";
import { formatExpiry, parseDuration } from "../../../base/units.ts";
import type { RoostCommand } from "../../command.ts";
import { readContextCertificate, contextsDir, serializeContext, currentContext, readContext } from "../../client/context.ts";
import type { Io } from "../../io.ts";
import { printList } from "../../output/format.ts";

export function addContextCommands(program: RoostCommand, io: Io, listDir: (path: string) => Promise<string[]>): void {
  const context = program.command("context").description("which cluster this command line calls, and as which user");
  context
    .command("issue")
    .description("make a certificate for a user, and write a context file with it and its key")
    .option("--out <file>", "the new file, which only you can read (default: standard output)")
    .option("--user <name>", "whom it speaks for (default: yourself; for root on a node: admin)")
    .option("--ttl <duration>", "how long the certificate is valid (default one year)")
    .option("--endpoint <host:port...>", "addresses to call, instead of those of all nodes")
    .sessionAction(async (session, options: { out?: string; user?: string; ttl?: string; endpoint?: string[] }) => {
      if (options.out === undefined && io.isWorldReadable(null)) {
        throw precondition(
          "other users of this machine could read the file with the key",
          "use --out FILE: it makes a file that only you can read",
        );
      }
      const file = options.out === undefined ? null : await io.createFile(options.out);
      const ttl = options.ttl === undefined ? null : parseDuration(options.ttl);
      if (ttl !== null && !ttl.ok) throw invalid("--ttl", `expected ${ttl.expected}`);
      const { createKeyAndRequest } = await import("../../../base/crypto/certificate-request.ts");
      const { keyPem, requestPem } = await createKeyAndRequest();
      const caller = await session.call("UserService", "GetCaller", {});
      const user = options.user ?? (caller.name.startsWith("root@") ? "admin" : caller.name);
      const answer = await session.call("ClusterService", "IssueCertificate", {
        user,
        certificateRequest: requestPem,
        ttlMs: ttl?.value ?? 0,
      });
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
        io.err(`note: the cluster has no users yet, so ${user} may do everything; \`roost user create --help\` says how roles are given\n`);
      if (file === null) return io.out(text);
      await file.write(new TextEncoder().encode(text));
      await file.commit();
    });
  context
    .command("list")
    .alias("ls")
    .description("contexts in the config folder")
    .action(async (_options: object, command: RoostCommand) => {
      const current = await currentContext(io);
      const files = (await listDir(contextsDir(io))).filter((file) => file.endsWith(".yaml")).toSorted();
      const rows = await Promise.all(
        files.map(async (file) => {
          const name = file.slice(0, -".yaml".length);
          const context = await readContext(io, `${contextsDir(io)}/${file}`);
          const endsMs = (await readContextCertificate(context))?.endsMs ?? null;
          return { name, current: name === current, endpoints: context.endpoints, endsMs };
        }),
      );
      await printList(
        io,
        command.outputFormat(),
        rows,
        [
          { header: "NAME", cell: (row) => row.name },
          { header: "CURRENT", cell: (row) => (row.current ? "*" : "") },
          { header: "ENDS", cell: ({ endsMs }) => (endsMs === null ? "" : formatExpiry(endsMs, io.nowMs())) },
          { header: "ENDPOINTS", cell: (row) => row.endpoints.join(",") },
        ],
        (row) => row,
      );
    });
  context
    .command("use <name>")
    .description("use this context from now on; `-` means the local socket again")
    .action(async (name: string) => {
      const dir = contextsDir(io);
      if (name !== "-" && !(await listDir(dir)).includes(`${name}.yaml`))
        throw notFound("context", name, `put its file at ${dir}/${name}.yaml: roost context issue --out FILE makes one`);
      await io.writeFile(`${dir}/current`, name === "-" ? "" : `${name}\n`);
      io.out(name === "-" ? "using the local socket\n" : `using ${name}\n`);
    });
}

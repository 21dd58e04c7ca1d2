/** roost network forward …: ports of the nodes that lead to VMs. */
import type { Command } from "commander";
import { invalid } from "../../base/errors.ts";
import type { Forward__Output } from "../../gen/roost/v1/network.ts";
import type { Io } from "../io.ts";
import { type Column, printList, printValue } from "../output.ts";
import { withSession } from "../session.ts";

const COLUMNS: Column<Forward__Output>[] = [
  { header: "PORT", cell: (row) => `${row.port}/${row.protocol}` },
  { header: "VM", cell: (row) => row.vm },
  { header: "TO", cell: (row) => `${row.ip}:${row.vmPort}` },
  { header: "NETWORK", cell: (row) => row.network },
];

export function addForwardCommands(parent: Command, io: Io): void {
  const forwards = parent.command("forward").description("ports of the nodes that lead to VMs");

  forwards
    .command("list [network]")
    .alias("ls")
    .description("which port leads to which VM, in all networks or in one")
    .action((network: string | undefined, _options: object, command: Command) =>
      withSession(io, command, async ({ client, consistency, format, limits }) => {
        const answer = await client.call("NetworkService", "ListForwards", { network: network ?? "", consistency }, limits);
        await printList(io, format, answer.forwards, COLUMNS, (row) => row);
      }),
    );

  forwards
    .command("add <network> <forward>")
    .description("2222:web1:22 lets port 2222 of every node lead to port 22 of web1; for UDP: 5353:dns1:53/udp")
    .action((network: string, text: string, _options: object, command: Command) =>
      withSession(io, command, async ({ client, format, limits }) => {
        const [, port, vm, vmPort, protocol = "tcp"] = /^(\d{1,5}):([^:]+):(\d{1,5})(?:\/(tcp|udp))?$/.exec(text) ?? [];
        if (vm === undefined)
          throw invalid("forward", `expected PORT:VM:PORT, such as 2222:web1:22 or 5353:dns1:53/udp, not ${JSON.stringify(text)}`);
        const request = { network, protocol, port: Number(port), vm, vmPort: Number(vmPort), requestId: io.newId() };
        const { forward } = await client.call("NetworkService", "AddForward", request, limits);
        if (forward === null) throw new Error("the answer has no forward");
        if (format === "json" || format === "yaml") return printValue(io, format, forward);
        io.out(`${forward.port}/${protocol} of every node leads to ${forward.vm}, ${forward.ip}:${forward.vmPort}\n`);
      }),
    );

  forwards
    .command("remove <network> <port>")
    .aliases(["rm", "delete"])
    .description("close a port of the nodes, such as 2222 or 5353/udp; open connections go on")
    .action((network: string, text: string, _options: object, command: Command) =>
      withSession(io, command, async ({ client, limits }) => {
        const [, port, protocol = "tcp"] = /^(\d{1,5})(?:\/(tcp|udp))?$/.exec(text) ?? [];
        if (port === undefined)
          throw invalid("port", `expected the port of the nodes, such as 2222 or 5353/udp, not ${JSON.stringify(text)}`);
        await client.call("NetworkService", "RemoveForward", { network, protocol, port: Number(port), requestId: io.newId() }, limits);
        io.out(`${port}/${protocol}: removed\n`);
      }),
    );
}

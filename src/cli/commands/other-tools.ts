/** Commands that connect Ansible, OpenSSH, Terraform and virsh to the cluster. */
import { IS_WINDOWS } from "../../base/platform.ts";
import type { GlobalOptions } from "../client/session.ts";
import type { RoostCommand } from "../command.ts";
import type { Handlers } from "../handlers.ts";
import { SELECTOR } from "./vm/select.ts";
import type { Io } from "../io.ts";

const HOST_OPTIONS = [
  SELECTOR,
  ["--vdc <vdc>", "Select the VMs of this vdc, or * for all"],
  ["--login <user>", "User to log in as (default: each VM's cloud-init user)"],
] as const;

export function addOtherToolCommands(program: RoostCommand, handlers: Handlers): void {
  program
    .command("inventory")
    .description("Print an Ansible dynamic inventory, grouped by label, vdc, service and node. See `roost docs ansible`.")
    .addOptions(HOST_OPTIONS)
    .option("--all", "Include stopped VMs")
    .option("--list", "Print all hosts and groups (default)")
    .option("--host <vm>", "Print the variables of one host")
    .sessionAction(async (session, _options: object, command: RoostCommand) => {
      await session.print(await handlers.inventory(session, command.optsWithGlobals<GlobalOptions>()));
    });

  program
    .command("ssh-config")
    .description("Print an OpenSSH configuration with which ssh, scp and rsync reach the VMs. See `roost docs console`.")
    .addOptions(HOST_OPTIONS)
    .option("--suffix <suffix>", "Text to append to each VM's name", ".roost")
    .sessionAction(async (session, _options: object, command: RoostCommand) => {
      session.io.out(await handlers.sshConfig(session, command.optsWithGlobals<GlobalOptions & { suffix: string }>()));
    });

  program
    .command("libvirt-uri")
    .description("Print the URI with which virsh sees the cluster as one hypervisor. See `roost docs virsh`.")
    .sessionAction(async (session, _options: object, command: RoostCommand) => {
      session.io.out(`${await handlers.libvirtUri(session, command.optsWithGlobals<GlobalOptions>())}\n`);
    });

  program
    .command("libvirt-server", { hidden: true })
    .description("Answer libvirt calls on standard input and output")
    .option("--warnings <file>", "Append warnings to this file")
    .sessionAction((session, { warnings }: { warnings?: string }) => handlers.serveLibvirt(session, warnings));
}

function getPluginDirectory({ env, homeDir }: Io): string {
  return IS_WINDOWS ? `${env["APPDATA"]}/terraform.d/plugins` : `${homeDir}/.terraform.d/plugins`;
}

/** roost terraform (docs/how-to/automation.md#terraform). */
export function addTerraformCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  const terraform = program.command("terraform").description("Manage the cluster with Terraform or OpenTofu (see `roost docs terraform`).");
  terraform
    .command("install")
    .description("Install roost as a local provider for Terraform and OpenTofu")
    .option("--dir <directory>", "Plugin directory (default: ~/.terraform.d/plugins)")
    .action(async ({ dir = getPluginDirectory(io) }: { dir?: string }) => {
      const { path, source } = await handlers.installProvider(dir);
      io.err(
        `Installed ${path}\nIt runs the \`roost\` in your PATH. Add this to your configuration, then run \`tofu init\` or \`terraform init\`:\n\n`,
      );
      io.out(`terraform {\n  required_providers {\n    roost = { source = "${source}" }\n  }\n}\n`);
    });
  terraform
    .command("serve", { hidden: true })
    .description("Serve the provider protocol. Terraform and OpenTofu run this command.")
    .action(() => handlers.serveProvider(io));
}

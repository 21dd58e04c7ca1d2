/** The overview pages, `roost --help` and `roost vm --help`: which commands they list, in which order, and how each is summarized. */
import type { Command } from "commander";

interface CommandGroup {
  heading: string;
  /** Command name → summary. */
  common: Record<string, string>;
  /** Listed only by `roost help --all`. */
  rare?: Record<string, string>;
}

interface Overview {
  groups: CommandGroup[];
  footer: string;
}

const ROOT: Overview = {
  groups: [
    {
      heading: "Everyday commands",
      common: {
        status: "Show an overview of the cluster's health",
        vm: "Create, run and manage virtual machines",
        image: "Import and manage VM images and ISOs",
        snapshot: "Create and roll back to snapshots",
        trash: "List and purge deleted VMs and backups",
        ui: "Print a login link for the web UI",
        apply: "Create or update resources from a manifest",
      },
      rare: {
        export: "Print the cluster's resources as a manifest",
        service: "Deploy and scale groups of VMs",
        schedule: "Start, stop, snapshot or scale at set times",
        template: "Manage templates for new VMs",
        retention: "Show or end a hold on automatic deletion",
      },
    },
    {
      heading: "Cluster",
      common: {
        up: "Start the agent, creating a cluster on a new host",
        token: "Manage join tokens for new nodes",
        join: "Join this host to a cluster",
        node: "List, drain and manage nodes",
        cluster: "Inspect and maintain the cluster as a whole",
        ha: "Show failover capacity and past failovers",
        settings: "Show and change cluster-wide settings",
        upgrade: "Upgrade roost while VMs keep running",
      },
      rare: {
        down: "Stop the agent on this host and leave its VMs running",
        install: "Install roost as a system service",
        uninstall: "Remove the roost system service",
        config: "Show the configuration of this host's agent",
        driver: "List drivers and plugins, and test a plugin",
        state: "Back up and restore the cluster state",
        recovery: "Review what has changed since a restored state",
        datacenter: "Show the health of all datacenters",
      },
    },
    {
      heading: "Storage and networking",
      common: {
        storage: "Set up replicated storage on the hosts' own disks",
        pool: "Manage storage pools",
        volume: "Manage storage volumes",
        backup: "Back up VMs, and manage stores and schedules",
        restore: "Restore VMs and disks from backups",
        network: "Manage virtual networks",
        firewall: "Manage firewalls for VMs",
      },
      rare: {
        "port-forward": "Forward ports from the nodes to VMs",
        ip: "Manage floating IPs",
        "nat-gateway": "Manage NAT gateways for outbound traffic",
        lb: "Manage load balancers",
        certificate: "Manage TLS certificates",
        vpn: "Manage WireGuard VPNs and their peers",
        peering: "Allow routing between two vdcs",
        lease: "List the IP addresses assigned to VMs",
      },
    },
    {
      heading: "Scheduling",
      common: {},
      rare: {
        policy: "Manage placement policies, such as anti-affinity",
        "host-device": "Manage GPUs and other devices for pass-through",
        cloud: "Manage clouds and vSphere servers that run VMs",
        zone: "Manage availability zones",
        explain: "Explain a VM's placement or a service's size",
        "what-if": "Simulate failures and changes without applying them",
        scheduler: "Replay scheduling decisions, or plan offline",
      },
    },
    {
      heading: "Monitoring and troubleshooting",
      common: {
        protection: "Show which VMs lack failover or backups",
        top: "Show live resource usage of nodes and VMs",
        activity: "Show what happened, and who changed what",
        task: "List, follow and cancel tasks",
        alert: "List alerts",
        doctor: "Check the cluster for problems",
      },
      rare: {
        events: "Show or follow all cluster events",
        usage: "Report hours and cost per vdc, service or VM",
        log: "Show a node's logs",
        "support-bundle": "Write an archive for a bug report",
        receiver: "Manage email and webhook receivers for alerts",
        subscription: "Manage event subscriptions",
        limits: "Show job concurrency limits and queues",
        audit: "Show the audit log and verify where VMs ran",
      },
    },
    {
      heading: "Access",
      common: { user: "Manage users, roles and API tokens", login: "Log in to a cluster from this machine" },
      rare: {
        logout: "Log out of all your sessions",
        context: "Manage saved cluster connections",
        vdc: "Manage virtual datacenters (tenants)",
      },
    },
    {
      heading: "Other tools",
      common: {},
      rare: {
        terraform: "Set up the Terraform and OpenTofu provider",
        onevm: "Manage VMs with OpenNebula's commands",
        onehost: "Manage nodes with OpenNebula's commands",
        onevnet: "Manage networks with OpenNebula's commands",
        inventory: "Print an Ansible inventory of the VMs",
        "ssh-config": "Print an SSH configuration for the VMs",
        "libvirt-uri": "Print the URI that connects virsh to the cluster",
      },
    },
    {
      heading: "Help",
      common: { docs: "Read the documentation", help: "Show help for a command or topic" },
      rare: {
        version: "Show the version",
        licenses: "Show the licenses of bundled packages",
        completion: "Print a completion script for bash, zsh or fish",
      },
    },
  ],
  footer: `Examples:
  roost image import debian-13                 Download a cloud image
  roost vm create web1 --image debian-13 --ssh-key ~/.ssh/id_ed25519.pub --wait
  roost vm ssh web1                            Log in to the new VM
  roost ui                                     Open the web UI

Run \`roost COMMAND --help\` for details on a command.
Run \`roost help --all\` for all commands and global options.
Help topics (\`roost help TOPIC\`): vm-file, manifest, exit-codes, environment
`,
};

const VM: Overview = {
  groups: [
    {
      heading: "Everyday commands",
      common: {
        list: "List VMs",
        show: "Show the state and configuration of VMs",
        create: "Create VMs from an image, template, ISO or file",
        clone: "Copy a running or stopped VM",
        import: "Import VMs from VMware, Proxmox VE or an OVA",
        start: "Start VMs",
        stop: "Shut down VMs, or force stop them with --force",
        restart: "Reboot VMs, or force restart them with --force",
        delete: "Delete VMs and move their disks to the trash",
      },
      rare: {
        pause: "Pause VMs without releasing their memory",
        unpause: "Resume paused VMs",
        suspend: "Save the memory of VMs to disk and stop them",
        resume: "Resume suspended or paused VMs",
      },
    },
    {
      heading: "Connect",
      common: {
        ssh: "Log in to a VM over SSH, or run a command in it",
        console: "Attach to the serial console of a VM",
        vnc: "Open a VM's display in a VNC viewer",
        exec: "Run a command in a VM, using its guest agent",
        cp: "Copy a file to or from a VM, using its guest agent",
      },
      rare: { tunnel: "Connect standard input and output to a VM's port" },
    },
    {
      heading: "Configure",
      common: {
        set: "Change CPUs, memory, disks, NICs and other settings",
        edit: "Edit the definition of a VM in your editor",
        rename: "Rename a VM",
        migrate: "Migrate VMs to another node",
        "move-disks": "Move the disks of VMs to another pool",
        password: "Set a user's password in a VM",
      },
      rare: {
        "move-home": "Move a VM from vSphere to the hosts",
        keys: "Add or remove SSH keys in a VM",
        apply: "Create or update VMs from a file",
        export: "Print VM definitions",
        adopt: "Adopt an existing libvirt VM into the cluster",
      },
    },
    {
      heading: "Protect and recover",
      common: {
        protect: "Turn on deletion protection",
        unprotect: "Turn off deletion protection",
        undelete: "Restore a deleted VM from the trash",
      },
      rare: {
        "recovery-points": "List the snapshots, backups and trash of a VM",
        quiesce: "Freeze the file systems of a VM for a snapshot",
        unquiesce: "Thaw the file systems of a VM",
        failover: "Switch a VM on a failed node to its disk replica",
        "enroll-certificates": "Add Microsoft's current Secure Boot certificates to VMs",
        "replace-disk": "Replace a lost disk with a new one",
      },
    },
    {
      heading: "Troubleshoot",
      common: { logs: "Print the serial console log of a VM" },
      rare: {
        history: "Show the state changes of a VM",
        tasks: "List the tasks of a VM",
        watch: "Print state changes of VMs as they happen",
      },
    },
  ],
  footer: `Examples:
  roost image import debian-13
  roost vm create web1 --image debian-13 --ssh-key ~/.ssh/id_ed25519.pub --wait
  roost vm ssh web1
  roost vm set web1 --memory 4GiB --label app=web
  roost vm restart -l app=web --wait

Run \`roost vm COMMAND --help\` for details on a command.
Run \`roost help vm --all\` for all VM commands.
`,
};

const OVERVIEWS: Readonly<Record<string, Overview>> = { roost: ROOT, vm: VM };

/** Gives the subcommands their summaries, which completion scripts and the reference also use. */
export function applySummaries(command: Command): void {
  for (const { common, rare } of findOverview(command)?.groups ?? [])
    for (const [name, summary] of Object.entries({ ...common, ...rare }))
      command.commands.find((one) => one.name() === name)?.summary(summary);
}

function findOverview(command: Command): Overview | undefined {
  return command.commands.length > 0 ? OVERVIEWS[command.name()] : undefined;
}

/** Returns the overview page, or null if the command uses commander's standard help. */
export function formatOverview(command: Command, { all }: { all: boolean }): string | null {
  const overview = findOverview(command);
  if (overview === undefined) return null;
  const helper = command.createHelp();
  const summaries = new Map(helper.visibleCommands(command).map((one) => [one.name(), one.summary() || one.description()]));
  const grouped = overview.groups.flatMap(({ common, rare }) => Object.keys({ ...common, ...rare }));
  const width = Math.max(...[...summaries.keys()].map((name) => name.length));
  const formatGroup = (heading: string, names: string[]): string[] => {
    const lines = names.filter((name) => summaries.has(name)).map((name) => `  ${name.padEnd(width)}  ${summaries.get(name)}\n`);
    return lines.length === 0 ? [] : [`${heading}:\n${lines.join("")}`];
  };
  const options = command.options.map(({ flags, description }) => `  ${flags.padEnd(22)}  ${description}\n`);
  return [
    `Usage: ${helper.commandUsage(command)}\n`,
    `${command.description()}\n`,
    ...overview.groups.flatMap(({ heading, common, rare }) => formatGroup(heading, Object.keys(all ? { ...common, ...rare } : common))),
    ...formatGroup("Other commands", all ? [...summaries.keys()].filter((name) => !grouped.includes(name)) : []),
    ...(all && options.length > 0 ? [`Global options:\n${options.join("")}`] : []),
    overview.footer,
  ].join("\n");
}

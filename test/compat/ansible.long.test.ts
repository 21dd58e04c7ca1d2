/** Debian's Ansible, ssh, scp and rsync reach real guests through the tunnel. */
// @area compat
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { ensureDebianGuest } from "../../scripts/guest/debian.ts";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { run } from "../../scripts/lab/run.ts";
import { installPackages } from "../support/real/packages.ts";
import { shellQuote } from "../../src/base/text/shell-quote.ts";
import { loginGuest } from "../e2e/login-guest.ts";
import { clusterForTest } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { readGuide } from "../support/guide.ts";

const BOOT_MS = 20 * 60_000;

t.setTimeout(3_000_000);
t.test("SSH clients and real guests", { skip: await labSkipReason(), timeout: 3_000_000 }, async (t) => {
  const say = (line: string): void => t.comment(line);
  installPackages(["ansible-core", "rsync"]);
  const cluster = await clusterForTest(t, "ansible", 1);
  await cluster.sampler.stop();
  const { base, contextPath } = cluster.lab;
  const { key, definition } = await loginGuest(cluster.lab);
  const env = { ROOST_CONTEXT: contextPath, XDG_CONFIG_HOME: base, HOME: base, LC_ALL: "C.UTF-8", ANSIBLE_PRIVATE_KEY_FILE: key };
  const sh = (line: string): Promise<string> =>
    run(["sh", "-ec", line], { cwd: base, timeoutMs: BOOT_MS, input: "", env: { ...env, ANSIBLE_TIMEOUT: "300", ANSIBLE_SSH_ARGS: "-C" } });
  const roost = (line: string, input = ""): Promise<string> => cluster.must(line.split(" "), { input, timeoutMs: BOOT_MS });
  const writeSshConfig = async (flags = ""): Promise<void> =>
    writeFile(join(base, "config"), `${await roost(`ssh-config${flags}`)}\nHost *\n  IdentityFile ${key}\n  BatchMode yes\n`);
  await writeFile(join(base, "roost.sh"), `#!/bin/sh\nexec ${roostCommand().map(shellQuote).join(" ")} inventory "$@"\n`, { mode: 0o755 });

  await t.test("minimal guests", { timeout: BOOT_MS }, async (t) => {
    const template = "{{ lookup('pipe', 'touch injected') }}";
    for (const name of ["web1", "web2"])
      await roost("vm create -f - --wait", `${definition(name)}labels: {app: web, note: "${template}"}\n`);
    await writeSshConfig(" --login root");
    for (const name of ["web1", "web2"]) t.equal((await sh(`ssh -F config ${name}.roost hostname`)).trim(), name);
    const knownHosts = join(base, "roost", "known_hosts.d", (await cluster.vm("web1")).id);
    t.match(await readFile(knownHosts, "utf8"), / root\n/, "the tunnel saved the key that the guest printed");
    const one = (await cluster.vm("web1")).id;
    const two = (await cluster.vm("web2")).id;
    await t.rejects(
      sh(`sed 's/tunnel ${one} 22 --known-hosts [^ ]*/tunnel ${two} 22/' config >wrong; ssh -F wrong web1.roost true`),
      /Host key verification failed/,
    );

    t.match(await sh("ansible -i roost.sh label_app_web -m raw -a hostname"), /(?=[^]*^web1\r?$)(?=[^]*^web2\r?$)/m);
    t.match(await sh("ansible -i roost.sh web1 -m debug -a 'msg={{roost_labels.note}}'"), template);
    t.notOk((await readdir(base)).includes("injected"), "a label is not evaluated");
    await roost("vm delete --all --yes --now --wait");
  });

  await t.test("Debian", { timeout: 2 * BOOT_MS }, async (t) => {
    await roost(`image import debian ${(await ensureDebianGuest(say)).imagePath} --wait`);
    await roost(`vm create shop --image debian --ssh-key ${key}.pub --cpus 1 --label app=web --wait`);
    await roost("vm ssh shop --timeout 20m -i " + key + " -- true");
    const howTo = readGuide("automation#ansible");
    await writeFile(join(base, "play.yaml"), /```yaml\n([^]*?)```/.exec(howTo)![1]!);
    t.match(await sh("ANSIBLE_GATHERING=explicit ansible-playbook -i roost.sh play.yaml"), /shop +: ok=1 +changed=1/);
    await writeSshConfig();
    await mkdir(join(base, "site"));
    await writeFile(join(base, "site", "index.html"), "hello");
    await sh("rsync -e 'ssh -F config' -a site/ shop.roost:site/; scp -F config shop.roost:site/index.html shop.roost:/tmp/placement .");
    t.equal(await sh("cat index.html placement"), "helloshop runs on n1");
  });
});

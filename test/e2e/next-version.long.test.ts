/** Three hosts get a release of the same feature level from apt, and then one with a new level and a changed table. No guest notices. */
// @area maintenance
import { join } from "node:path";
import t from "tap";
import { BINARY } from "../../scripts/lab/binary.ts";
import { CHECKOUT } from "../../scripts/lab/paths.ts";
import { run } from "../../scripts/lab/run.ts";
import { PROGRAM_LEVEL } from "../../src/state/feature-levels.ts";
import { buildNextVersion, MIGRATED } from "../support/real/other-builds.ts";
import { UpgradeScene } from "./upgrade-scene.ts";

t.setTimeout(1_800_000);
await t.test("upgrades to later versions", { timeout: 1_800_000 }, async (t) => {
  const scene = await UpgradeScene.create(t);
  const [h1, , h3] = scene.hosts;
  const current = scene.pack(BINARY);
  const bundle = [process.execPath, join(CHECKOUT, "scripts/bundle.ts"), "--version", "90.0.0", "--out", join(scene.base, "patch")];
  await run(bundle, { timeoutMs: 300_000 });
  const patch = scene.pack(join(scene.base, "patch"));
  const next = scene.pack(await buildNextVersion(join(scene.base, "next")));
  await scene.formCluster(current);
  await scene.startGuests();

  t.comment("apt on all hosts at once restarts one agent at a time");
  await scene.onAll((host) => host.type(`apt-get -y install ${patch}`));
  t.equal(await h1.type("roost node list -o wide | grep -c ' 90.0.0 '"), "3");

  t.comment("while apt hangs, the agent keeps running");
  await scene.sign(next);
  await h3.type(`mkfifo /root/hang && echo 'DPkg::Pre-Invoke {"touch /root/hanging; cat /root/hang";};' >/etc/apt/apt.conf.d/99hang`);
  const agent = await h3.type("systemctl show -p MainPID --value roost");
  const staging = h3.type(`roost upgrade ${next}`);
  await h3.until("test -e /root/hanging");
  await t.resolves(h3.type("roost vm set on-h3 --label apt=hangs"));
  await h3.type("rm /etc/apt/apt.conf.d/99hang && echo >/root/hang");
  t.match(await staging, /staged/);
  t.equal(await h3.type("systemctl show -p MainPID --value roost"), agent);

  t.comment("a staged host starts the old version again");
  await h3.type("systemctl restart roost");
  await h3.until("roost status | grep 'Upgrade: 99.0.0 .* is staged'");
  t.equal(await scene.readAgentLevel(h3), PROGRAM_LEVEL);

  await scene.onAll((host) => host.type(`apt-get -y install ${next}`));
  t.equal(await scene.readLevel(), PROGRAM_LEVEL);
  await scene.switchDuringBackup();
  t.equal(await scene.readLevel(), PROGRAM_LEVEL + 1);
  await scene.onAll((host) => host.until(`test $(roost --stale vm list -o json | grep -c '${MIGRATED}') -ge 3`));
  await t.rejects(h3.type(`roost upgrade ${patch}`), { message: /can no longer be downgraded/ });
  await t.rejects(h3.type(`apt-get -y install --allow-downgrades ${patch} >&2`), { message: /but this node is at level/ });
  await scene.expectGuestsUndisturbed();
});

/** Three hosts that run the package of roost 0.1.0 are upgraded to this version. No guest notices. */
// @area maintenance
import t from "tap";
import { BINARY } from "../../scripts/lab/binary.ts";
import { PROGRAM_LEVEL } from "../../src/state/feature-levels.ts";
import { buildFirstRelease } from "../support/real/other-builds.ts";
import { UpgradeScene } from "./upgrade-scene.ts";

t.setTimeout(1_800_000);
await t.test("an upgrade from 0.1.0", { timeout: 1_800_000 }, async (t) => {
  const { debianPackage } = await buildFirstRelease();
  const scene = await UpgradeScene.create(t);
  const [h1, h2, h3] = scene.hosts;
  const next = scene.pack(BINARY);
  const install = `apt-get -y install --reinstall ${next}`;
  await scene.formCluster(await scene.share(debianPackage));
  await scene.sign(next);

  t.comment("apt only stages the package, also across a reboot");
  t.match(await h3.type(install), /is staged, and 0\.1\.0 .* keeps running; .* `roost upgrade --all`/);
  await h3.cutPower();
  await h3.boot();
  await h3.until("roost status | grep 'Upgrade: .* is staged .* `roost upgrade --all`'");
  t.equal(await scene.readAgentLevel(h3), 7);
  await h1.until("[ $(roost node list | grep -c ' ready ') = 3 ]");
  await scene.startGuests();

  t.comment("the old version's own upgrade rolls back");
  await t.rejects(h2.type(`roost upgrade ${next}`), {
    message: /all nodes must switch to it together.*rolled back to the previous version/,
  });
  t.equal(await scene.readAgentLevel(h2), 7);

  t.comment("the other hosts install the package at once");
  await t.rejects(h3.type("roost upgrade --all"), { message: /is not staged on h[12], h[12]/ });
  await Promise.all([h1.type(install), h2.type(install)]);
  t.equal(await scene.readLevel(), 7);

  await scene.switchDuringBackup();
  t.equal(await scene.readLevel(), PROGRAM_LEVEL);
  t.same(await scene.onAll((host) => scene.readAgentLevel(host)), [PROGRAM_LEVEL, PROGRAM_LEVEL, PROGRAM_LEVEL]);
  await scene.onAll((host) => host.until("cmp /proc/$(systemctl show -p MainPID --value 'roost-keeper-*')/exe /usr/bin/roost"));
  await scene.expectGuestsUndisturbed();
});

await t.test("one command upgrades hosts with the package and with the standalone binary", { timeout: 900_000 }, async (t) => {
  const { binary, debianPackage } = await buildFirstRelease();
  const scene = await UpgradeScene.create(t);
  const [h1, h2, h3] = scene.hosts;
  const next = scene.pack(BINARY);
  await scene.onAll((host) => host.boot());
  for (const host of [h1, h2]) await host.type(`apt-get -y install --no-install-recommends ${await scene.share(debianPackage)}`);
  await h3.type(`${await scene.share(binary)} install`);
  await scene.joinHosts();
  await scene.sign(next);

  await h1.type(`apt-get -y install --reinstall ${next}`);
  t.match(await h1.type(`roost upgrade --all ${next}`), /(h\d .* upgraded\n?){3}$/);
  t.same(await scene.onAll((host) => scene.readAgentLevel(host)), [PROGRAM_LEVEL, PROGRAM_LEVEL, PROGRAM_LEVEL]);
  await h3.cutPower();
  await h3.boot();
  await t.resolves(h3.until("roost cluster verify"), "the service starts the new version at boot");
});

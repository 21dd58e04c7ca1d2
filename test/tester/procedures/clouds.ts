/** The life of a cloud (docs/how-to/clouds.md and vsphere.md). ../clouds.ts has the same commands at random, where they may be refused. */
import { CREATE_CLOUD } from "../clouds.ts";
import type { Run } from "../run.ts";
import { DISK_FILE, type Hosts } from "../testbed.ts";
import { RETURN_LIMIT_MS, type Verdict } from "./support.ts";

/** The step `use-cloud`. It needs a cluster that has no cloud yet. */
export async function useCloud(run: Run, hosts: Hosts): Promise<Verdict> {
  const { view } = run;
  if (view.clouds.size > 0) return "skipped";
  const requireEffect = async (command: string, hasEffect: () => boolean): Promise<void> => {
    await run.require(command);
    if (!(await run.waitUntil(hasEffect, RETURN_LIMIT_MS))) run.fail(`no effect: roost ${command}`);
  };
  const getCloud = () => [...view.clouds.values()][0];
  const isInCloud = (id: string): boolean => hosts.listInstances().includes(id);
  const isAdopted = (id: string): boolean => [...view.vms.values()].some(({ instance }) => instance?.id === id);

  await requireEffect(CREATE_CLOUD, () => getCloud() !== undefined);
  await requireEffect("cloud set vc --max-vms 3", () => getCloud()?.maxVms === 3);
  await run.require(`image import published ${DISK_FILE.path} --pool shared --wait`);
  await requireEffect("image export published --cloud vc --wait", () => getCloud()?.images["published"] !== undefined);
  await requireEffect("cloud adopt vc old0 --name adopted --yes", () => isAdopted("old0"));

  const stray = hosts.addStrayInstance();
  await run.waitUntil(() => (getCloud()?.strays?.length ?? 0) > 0, RETURN_LIMIT_MS);
  await requireEffect("cloud terminate-strays vc --yes", () => !isInCloud(stray) && isInCloud("old0"));
  await requireEffect("cloud abandon vc adopted --yes", () => !isAdopted("old0") && isInCloud("old0"));
  await requireEffect("cloud delete vc --yes", () => getCloud() === undefined);
}

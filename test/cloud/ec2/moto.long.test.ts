/** The EC2 driver against moto. */
import { motoMissing, startMoto } from "../../support/real/moto.ts";
import "../../support/real/private-network.ts";
import { randomUUID } from "node:crypto";
import t, { type Test } from "tap";
import { systemClock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { InstanceSpec } from "../../../src/cloud/driver.ts";
import { toFilters } from "../../../src/cloud/ec2/account.ts";
import { Ec2Driver } from "../../../src/cloud/ec2/driver.ts";
import { cloudContract, newInstanceSpec } from "../../contract/cloud.ts";

t.setTimeout(600_000);
t.test("moto", { skip: motoMissing, timeout: 600_000 }, async (t) => {
  const { front, cloud, image, admin, stop } = await startMoto();
  t.teardown(stop);
  const open = (clusterId: string, secret = cloud.secret) =>
    new Ec2Driver({ cloud: { ...cloud, secret }, clusterId, clock: systemClock, log: silentLogger });
  const setUp = (t: Test) => {
    const clusterId = randomUUID();
    const [driver, other] = [open(clusterId), open(clusterId)];
    t.teardown(() => Promise.all([driver.close(), other.close()]));
    const find = (action: string, name: string) => admin.list(action, name, toFilters({ "tag:roost:cluster": clusterId }));
    const countNetworks = async () => ({
      vpcs: (await find("DescribeVpcs", "vpcSet")).length,
      subnets: (await find("DescribeSubnets", "subnetSet")).length,
      gateways: (await find("DescribeInternetGateways", "internetGatewaySet")).length,
      groups: (await find("DescribeSecurityGroups", "securityGroupInfo")).length,
    });
    const listIngress = async (): Promise<string[]> =>
      (await find("DescribeSecurityGroups", "securityGroupInfo"))
        .flatMap((group) => group.list("ipPermissions"))
        .flatMap((rule) =>
          rule.list("ipRanges").map((range) => `${rule.text("ipProtocol")}/${rule.text("fromPort")}@${range.text("cidrIp")}`),
        )
        .toSorted();
    return { driver, other, find, countNetworks, listIngress };
  };
  const spec = { image, type: "t3.small" };
  const newSpec = (fields: Partial<InstanceSpec> = {}) => newInstanceSpec({ ...spec, ...fields });

  cloudContract(t, {
    open: async ({ clusterId, secret }) => open(clusterId, secret),
    spec,
    loseNextLaunchResponse: () => front.fail("RunInstances", "lose-response"),
  });

  t.test("two leaders create one VPC for each vdc, which only the tunnel can enter, and release deletes them", async (t) => {
    const { driver, other, countNetworks, listIngress } = setUp(t);
    const launches = ["red", "blue"].flatMap((vdc) => [driver, other].map((one) => one.launch(newSpec({ vdc, tunnelPort: 51_820 }))));
    const instances = await Promise.all(launches);
    t.same(await countNetworks(), { vpcs: 2, subnets: 2, gateways: 2, groups: 2 });
    t.same(await listIngress(), ["udp/51820@0.0.0.0/0", "udp/51820@0.0.0.0/0"]);
    for (const { tunnelEndpoint } of await driver.list()) t.match(tunnelEndpoint, /^198\.19\.\d+\.\d+:51820$/);
    await t.rejects(driver.release(), /still has instances/);
    for (const { id } of instances) await driver.terminate(id);
    await driver.release();
    t.same(await countNetworks(), { vpcs: 0, subnets: 0, gateways: 0, groups: 0 });
  });

  t.test("a lost response at any step of creating a VPC leaves no duplicate", async (t) => {
    const { driver, countNetworks } = setUp(t);
    const steps = ["CreateVpc", "CreateSubnet", "CreateInternetGateway", "AttachInternetGateway", "CreateRoute", "CreateSecurityGroup"];
    const wanted = newSpec({ tunnelPort: 51_820 });
    for (const action of [...steps, "AuthorizeSecurityGroupIngress"]) {
      front.fail(action, "lose-response");
      await t.rejects(driver.launch(wanted), new RegExp(`no response to ${action} `));
    }
    await driver.launch(wanted);
    t.same(await countNetworks(), { vpcs: 1, subnets: 1, gateways: 1, groups: 1 });
  });

  t.test("the token covers an instance that is not listed", async (t) => {
    const { driver, other } = setUp(t);
    const [wanted, before] = [newSpec(), front.launched.length];
    front.listsLate = true;
    const { id } = await driver.launch(wanted);
    front.listsLate = false;
    t.same(await driver.list(), []);
    t.equal((await other.launch(wanted)).id, id);
    await t.rejects(other.launch({ ...wanted, context: { user: "ann" } }), /IdempotentParameterMismatch/);
    await t.rejects(other.terminate(id), /does not list/, "absence is no proof");
    front.unlisted.clear();
    await driver.terminate(id);
    front.unlisted.add(id);
    t.has(await other.launch(wanted), { id: "", state: "terminated" });
    t.equal(front.launched.length, before + 1);
  });

  t.test("an instance requires IMDSv2, and its root volume is resized and deleted with it", async (t) => {
    await setUp(t).driver.launch(newSpec({ diskBytes: 100.5 * 2 ** 30 }));
    t.has(Object.fromEntries(front.requests.at(-1)!.parameters), {
      "MetadataOptions.HttpTokens": "required",
      "BlockDeviceMapping.1.Ebs.VolumeSize": "101",
      "BlockDeviceMapping.1.Ebs.DeleteOnTermination": "true",
    });
  });
});

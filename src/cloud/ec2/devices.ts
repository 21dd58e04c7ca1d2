/** Security groups, elastic IPs and load balancers. One pass compares all of them with what is wanted, so it also repairs and cleans up. */
import { asRoostError, unavailable } from "../../base/errors.ts";
import type { CloudBalancer, VmDevices } from "../../model/cloud/devices.ts";
import type { DeviceKind } from "../../model/task/device-jobs.ts";
import type { DeviceOptions, DeviceReport } from "../driver.ts";
import { type Account, readTag } from "./account.ts";
import { type Element, ignore, type Parameters } from "./client.ts";
import { EXPORTED, listImages, listSnapshots } from "./images.ts";
import { describeInstances, readState } from "./instances.ts";
import { ensureSecurityGroup, setIngress, VPC_CIDR } from "./vpc.ts";

const ELB = "elasticloadbalancing";
const TCP = "6";

/** `instance` is undefined if it is not listed yet. */
type Target = VmDevices & { instance: Element | undefined };

interface Pass extends DeviceReport, DeviceOptions {
  account: Account;
  targets: Target[];
  /** The ids of the instances that belong to no VM. */
  strays: string[];
}

export async function syncDevices(account: Account, wanted: readonly VmDevices[], options: DeviceOptions): Promise<DeviceReport> {
  const instances = new Map((await describeInstances(account)).map((instance) => [instance.id("instanceId"), instance]));
  const targets = wanted
    .map((vm) => ({ ...vm, instance: instances.get(vm.instanceId) }))
    .filter(({ instance }) => instance === undefined || !readState(instance).startsWith("terminat"));
  const known = new Set(wanted.map(({ instanceId }) => instanceId));
  const strays = [...instances].flatMap(([id, instance]) => (known.has(id) || readState(instance).startsWith("terminat") ? [] : id));
  const pass: Pass = { ...options, account, targets, strays, resources: [], failures: [], isSettled: true };
  await syncGroups(pass);
  await syncAddresses(pass);
  await syncBalancers(pass);
  const describe = (what: string, resource: Element): string => `${what} (image ${readTag(resource, "Name")})`;
  for (const image of await listImages(account, EXPORTED)) pass.resources.push(describe(`machine image ${image.id("imageId")}`, image));
  for (const snapshot of await listSnapshots(account, EXPORTED))
    pass.resources.push(describe(`snapshot ${snapshot.id("snapshotId")}`, snapshot));
  return { resources: pass.resources, failures: pass.failures, isSettled: pass.isSettled };
}

/** One VM's failure must not keep another's rules from being revoked. */
async function attempt(pass: Pass, device: DeviceKind, vms: readonly Target[], work: () => Promise<unknown>): Promise<void> {
  await work().catch((thrown: unknown) => pass.failures.push({ device, vmIds: vms.map(({ vmId }) => vmId), error: asRoostError(thrown) }));
}

/** What is still in use is deleted by a later pass, and listed until then. */
async function discard(pass: Pass, device: DeviceKind, what: string, remove: () => Promise<unknown>): Promise<void> {
  if (!pass.mayRelease && device !== "firewall") return keep(pass, `${what} (on hold)`);
  pass.resources.push(`${what} (unused)`);
  await attempt(pass, device, [], async () => {
    if ((await remove().catch(ignore(/^DependencyViolation|InUse|NotFound/))) === null) pass.isSettled = false;
    else pass.resources.pop();
  });
}

function keep(pass: Pass, description: string): void {
  pass.resources.push(description);
  pass.isSettled = false;
}

function requireListed({ instance, instanceId }: Target): Element {
  if (instance === undefined) throw unavailable("cloud-not-ready", `the cloud does not list instance ${instanceId} yet`);
  return instance;
}

/** A VM gets its own group with its first rule, and keeps it until it is terminated. */
async function syncGroups(pass: Pass): Promise<void> {
  const { account, targets } = pass;
  const groups = await account.find("DescribeSecurityGroups", "securityGroupInfo", { "tag-key": "roost:vm" });
  for (const vm of targets) {
    // Health checks come from the load balancer's own address in the VPC.
    const checks = vm.balancers.map(({ memberPort: port }) => ({ protocol: TCP, ports: [port, port] as const, source: VPC_CIDR }));
    const rules = [...vm.ingress, ...checks];
    const group = groups.find((one) => readTag(one, "roost:vm") === vm.vmId);
    if (group === undefined && rules.length === 0) continue;
    await attempt(pass, "firewall", [vm], async () => {
      const id = await (group === undefined
        ? ensureSecurityGroup(account, requireListed(vm).id("vpcId"), `roost-vm-${vm.vmId}`, { "roost:vm": vm.vmId }, rules)
        : setIngress(account, group, rules));
      const attached = requireListed(vm)
        .list("groupSet")
        .map((one) => one.id("groupId"));
      if (!attached.includes(id)) await account.call("ModifyInstanceAttribute", { InstanceId: vm.instanceId, GroupId: [...attached, id] });
    });
  }
  for (const group of groups.filter((one) => !targets.some(({ vmId }) => vmId === readTag(one, "roost:vm")))) {
    const GroupId = group.id("groupId");
    await discard(pass, "firewall", `security group ${GroupId}`, () => account.call("DeleteSecurityGroup", { GroupId }));
  }
}

/** AllocateAddress takes no idempotency token. An extra address has the VM's tag too, and is released. */
async function syncAddresses(pass: Pass): Promise<void> {
  const { account, targets } = pass;
  const unused = new Set(await account.find("DescribeAddresses", "addressesSet"));
  for (const vm of targets.filter(({ hasAddress }) => hasAddress)) {
    const own = [...unused].filter((one) => readTag(one, "roost:vm") === vm.vmId);
    const tagging = account.tag(["elastic-ip"], { "roost:vm": vm.vmId, Name: vm.name });
    await attempt(pass, "nat", [vm], async () => {
      const address =
        own.find((one) => one.text("instanceId") === vm.instanceId) ??
        own[0] ??
        (await account.call("AllocateAddress", { Domain: "vpc", ...tagging }));
      unused.delete(address);
      pass.resources.push(`elastic IP ${address.id("publicIp")} (VM ${vm.name})`);
      if (address.text("instanceId") === vm.instanceId) return;
      await account.call("AssociateAddress", { AllocationId: address.id("allocationId"), InstanceId: requireListed(vm).id("instanceId") });
    });
  }
  for (const address of unused) {
    const what = `elastic IP ${address.id("publicIp")}`;
    if (pass.strays.includes(address.text("instanceId"))) {
      keep(pass, `${what} (stray ${address.id("instanceId")})`);
      continue;
    }
    await discard(pass, "nat", what, async () => {
      const AssociationId = address.text("associationId");
      if (AssociationId !== "") await account.call("DisassociateAddress", { AssociationId });
      await account.call("ReleaseAddress", { AllocationId: address.id("allocationId") });
    });
  }
}

/** These cannot be listed by tag. Their names, which are unique, are derived from the cloud's tags and from their settings instead. */
async function syncBalancers(pass: Pass): Promise<void> {
  const { account, targets } = pass;
  const prefix = `roost-${account.deriveToken().slice(0, 13)}-`;
  const listOwn = async (kind: string): Promise<Map<string, Element>> => {
    const all = await account.list(`Describe${kind}s`, `${kind}s`, {}, ELB);
    return new Map(all.flatMap((one) => (one.text(`${kind}Name`).startsWith(prefix) ? [[one.id(`${kind}Name`), one]] : [])));
  };
  const balancers = await listOwn("LoadBalancer");
  const groups = await listOwn("TargetGroup");
  const memberships = Map.groupBy(
    targets.flatMap((vm) => vm.balancers.map((balancer) => ({ vm, balancer }))),
    ({ balancer: { id, port, memberPort, checkPath } }) => prefix + account.deriveToken(id, port, memberPort, checkPath).slice(0, 12),
  );
  for (const [name, members] of memberships)
    await attempt(
      pass,
      "load-balancer",
      members.map(({ vm }) => vm),
      () => syncBalancer(pass, name, members, balancers.get(name), groups.get(name)),
    );
  const unused = [
    ["load balancer", "LoadBalancer", balancers],
    ["target group", "TargetGroup", groups],
  ] as const;
  for (const [noun, kind, resources] of unused)
    for (const [name, resource] of resources) {
      const remove = () => account.call(`Delete${kind}`, { [`${kind}Arn`]: resource.id(`${kind}Arn`) }, ELB);
      if (!memberships.has(name)) await discard(pass, "load-balancer", `${noun} ${name}`, remove);
    }
}

async function syncBalancer(
  pass: Pass,
  Name: string,
  members: { vm: Target; balancer: CloudBalancer }[],
  existing?: Element,
  group?: Element,
) {
  const call = (action: string, parameters: Parameters): Promise<Element> => pass.account.call(action, parameters, ELB);
  const { vm, balancer } = members.find((member) => member.vm.instance !== undefined) ?? members[0]!;
  const Tags = pass.account.listTags({ Name: balancer.name });
  const create = async (kind: string, parameters: Parameters): Promise<Element> => {
    const response = await call(`Create${kind}`, { Name, Tags, ...parameters });
    return response.list(`${kind}s`)[0] ?? response;
  };
  existing ??= await create("LoadBalancer", { Type: "network", Subnets: [requireListed(vm).id("subnetId")] });
  pass.resources.push(`load balancer ${existing.id("DNSName")}:${balancer.port} (${balancer.name})`);
  const check = balancer.checkPath === "" ? {} : { HealthCheckProtocol: "HTTP", HealthCheckPath: balancer.checkPath };
  group ??= await create("TargetGroup", { Protocol: "TCP", Port: balancer.memberPort, VpcId: existing.id("VpcId"), ...check });
  const LoadBalancerArn = existing.id("LoadBalancerArn");
  const TargetGroupArn = group.id("TargetGroupArn");
  if (group.list("LoadBalancerArns").length === 0)
    await call("CreateListener", {
      LoadBalancerArn,
      Protocol: "TCP",
      Port: balancer.port,
      DefaultActions: [{ Type: "forward", TargetGroupArn }],
    });
  const registered = (await call("DescribeTargetHealth", { TargetGroupArn }))
    .list("TargetHealthDescriptions")
    .flatMap((target) => (target.text("TargetHealth", "State") === "draining" ? [] : target.id("Target", "Id")));
  const active = members.flatMap((member) => (member.balancer.isActive ? member.vm : []));
  const missing = active.filter(({ instanceId }) => !registered.includes(instanceId));
  // Only a running instance can be registered.
  const added = missing.flatMap(({ instance, instanceId: Id }) =>
    instance !== undefined && readState(instance) === "running" ? { Id } : [],
  );
  const removed = registered.flatMap((Id) => (active.some(({ instanceId }) => instanceId === Id) ? [] : { Id }));
  if (added.length < missing.length) pass.isSettled = false;
  if (added.length > 0) await call("RegisterTargets", { TargetGroupArn, Targets: added });
  if (removed.length > 0) await call("DeregisterTargets", { TargetGroupArn, Targets: removed });
}

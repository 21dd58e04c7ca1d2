import t from "tap";
import { followNameChanges, type NameChange, type NamedVm, type NameList } from "../../src/model/vm/name-lists.ts";

const vm = (name: string, id: string, ...others: string[]): NamedVm => ({ name, ids: [id, ...others] });
const deletion = (before: NamedVm): NameChange => ({ before, after: undefined });
const arrival = (after: NamedVm): NameChange => ({ before: undefined, after });

/** Each step is one command. Returns the names in a firewall and in a load balancer. */
function follow(vms: string[], ...steps: (NameChange | NameChange[])[]): string[] {
  return [true, false].map((protects) => {
    let list: NameList = { name: "list", vdc: "default", vms, labels: {} };
    for (const step of steps) list = { ...list, ...followNameChanges(list, [step].flat(), { protects, isInTrash: (id) => id === "a" }) };
    return list.vms.join();
  });
}

t.test("a successor takes a deleted VM's place only under its name", async (t) => {
  const deleted = deletion(vm("web", "a"));
  t.same(follow(["web"], deleted, arrival(vm("web", "b", "a"))), ["web", "web"]);
  t.same(follow(["web"], deleted, arrival(vm("other", "b", "a"))), ["", ""]);
  t.same(follow(["web"], deleted, arrival({ ...vm("web", "b", "a"), vdc: "shop" })), ["", ""], "and in its vdc");
  t.same(follow(["s-0"], deletion(vm("s-0", "a", "service")), arrival(vm("s-0", "b", "service"))), ["s-0", "s-0"], "a service's member");
});

t.test("beside its successor, an undeleted VM gets only its firewall", async (t) => {
  const rename = { before: vm("web", "b", "a"), after: vm("www", "b", "a") };
  t.same(follow(["web"], deletion(vm("web", "a")), arrival(rename.before), rename, arrival(vm("web", "a"))), ["web,www", "www"]);
});

t.test("a review changes several names at once", async (t) => {
  const rename = { before: vm("db", "b"), after: vm("web", "b") };
  t.same(follow(["db"], [deletion(vm("web", "a")), rename]), ["web", "web"]);
  t.same(follow(["web"], [deletion(vm("web", "a")), arrival(vm("web", "b"))]), ["web", ""]);
  t.same(follow(["web"], { before: vm("web", "a"), after: { ...vm("web", "a"), vdc: "shop" } }), ["", ""], "a move to another vdc");
});

t.test("a list forgets the oldest deleted VMs, unless they are in the trash", async (t) => {
  const names = Array.from({ length: 1_000 }, (_, i) => `vm${i}`);
  const first = [vm("web", "a"), vm("db", "b")];
  const later = names.map((name) => deletion(vm(name, name)));
  t.same(follow(["db", "web", ...names], first.map(deletion), later, first.map(arrival)), ["web", "web"]);
});

import t from "tap";
import { rebuildMigrationCookie } from "../../../../src/hypervisor/libvirt/xml/migration-cookie.ts";

const rebuild = (inner: string): string =>
  Buffer.from(rebuildMigrationCookie(Buffer.from(`<qemu-migration>${inner}</qemu-migration>\0`))).toString();

t.equal(
  rebuild(`<name>web</name><domain type='kvm'><devices><emulator>/mnt/pool/evil</emulator></devices></domain>
    <graphics type='spice' listen='203.0.113.9'/><network/><unheard-of/><nbd port='1'/>`),
  '<qemu-migration>\n  <name>web</name>\n  <nbd port="1"/>\n</qemu-migration>\0',
  "only what describes the guest and the transfer reaches libvirt",
);
t.throws(() => rebuild("<!DOCTYPE x [<!ENTITY e SYSTEM 'file:///etc/shadow'>]><name>&e;</name>"), /damaged/);
t.equal(rebuildMigrationCookie(Buffer.alloc(0)).length, 0);

t.test("a cookie that would take long to parse is refused", (t) => {
  const attributes = Array.from({ length: 34_000 }, (_, i) => `a${i}check="full"`).join(" ");
  t.throws(() => rebuildMigrationCookie(Buffer.from(`<qemu-migration><cpu><a ${attributes}/></cpu></qemu-migration>`)), /damaged/);
  t.end();
});

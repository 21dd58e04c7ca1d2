import type { DomainSpec } from "../driver.ts";
import { tpmSocket } from "../tpm.ts";
import type { LibvirtDriverContext } from "./context.ts";
import type { DomainXmlOptions } from "./domain-xml.ts";
import { chownForQemu, type Owner, qemuOwner } from "./owner.ts";

/** Gives QEMU the files of a domain that starts or arrives here. Returns what the domain's XML needs to know of this host. */
export async function prepareHost(context: LibvirtDriverContext, spec: DomainSpec): Promise<DomainXmlOptions & { owner: Owner | null }> {
  const { client, emulatorPath, arch, migrationDir } = context;
  const { kvm } = await context.acceleration();
  const owner = await qemuOwner(client);
  const tpm = spec.tpm === undefined ? {} : { tpmSocket: tpmSocket(migrationDir, spec) };
  return { kvm, emulatorPath, arch, owner, isHandedOver: await chownForQemu(owner, spec), ...tpm };
}

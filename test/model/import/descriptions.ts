/** Descriptions as other systems write them. */

export const VMX = `.encoding = "UTF-8"
config.version = "8"
virtualHW.version = "19"
displayName = "Büro DB %2f 1"
annotation = "Say |22hi|22|0Asecond line"
guestOS = "debian11-64"
numvcpus = "4"
cpuid.coresPerSocket = "2"
memSize = "2048"
uuid.bios = "42 01 02 03 04 05 06 07-08 09 0a 0b 0c 0d 0e 0f"
bios.hddOrder = "scsi0:10"
scsi0.present = "TRUE"
scsi0.virtualDev = "pvscsi"
scsi0:10.present = "TRUE"
scsi0:10.fileName = "db-000002.vmdk"
scsi0:2.present = "true"
SCSI0:2.FILENAME = "data.vmdk"
scsi0:3.present = "FALSE"
scsi0:3.fileName = "removed.vmdk"
ide0:0.present = "TRUE"
ide0:0.fileName = "old.vmdk"
sata0:0.present = "TRUE"
sata0:0.deviceType = "cdrom-image"
sata0:0.fileName = "install.iso"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "vmxnet3"
ethernet0.networkName = "VM Network"
ethernet0.addressType = "static"
ethernet0.address = "00:50:56:AA:00:01"
ethernet0.generatedAddress = "00:0c:29:00:00:09"
ethernet0.pciSlotNumber = "192"
ethernet1.present = "TRUE"
ethernet1.connectionType = "nat"
ethernet1.pciSlotNumber = "1184"
pciPassthru0.present = "TRUE"
`;

export const PROXMOX = `#Mail%3A primary
boot: order=ide2;virtio0;scsi0
cores: 2
sockets: 2
ide2: local:iso/install.iso,media=cdrom
ide3: local-lvm:vm-7-cloudinit,media=cdrom
memory: current=3072
name: mail.example.org
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=20
net1: model=e1000-82545em,macaddr=BC:24:11:00:00:02,bridge=vmbr1
ostype: l26
scsi0: local-lvm:vm-7-disk-1,backup=0,size=1.5G
scsihw: virtio-scsi-single
smbios1: uuid=01020304-0506-0708-090a-0b0c0d0e0f10
virtio0: file=local:7/vm-7-disk-0.qcow2,size=8G
#qmdump#map:virtio0:drive-virtio0:local:qcow2:

[before-upgrade]
memory: 1024
sata0: local:7/vm-7-disk-9.qcow2,size=8G
`;

const item = (type: number, id: number, values: Record<string, string | number>, attributes = "", more = ""): string =>
  `<Item${attributes}>${Object.entries({ ...values, InstanceID: id, ResourceType: type })
    .map(([key, value]) => `<rasd:${key}>${value}</rasd:${key}>`)
    .join("")}${more}</Item>`;

export const OVF = `<?xml version="1.0"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="o" xmlns:rasd="r" xmlns:vmw="v">
  <References><File ovf:id="f" ovf:href="my%20disk.vmdk.gz" ovf:compression="gzip" ovf:size="77"/></References>
  <DiskSection>
    <Disk ovf:diskId="system" ovf:fileRef="f" ovf:capacity="2" ovf:capacityAllocationUnits="byte * 2^30"/>
    <Disk ovf:diskId="data" ovf:capacity="\${data_size}" ovf:capacityAllocationUnits="byte * 2^20"/>
  </DiskSection>
  <DeploymentOptionSection><Configuration ovf:id="small"/><Configuration ovf:id="large" ovf:default="true"/></DeploymentOptionSection>
  <VirtualSystem ovf:id="id">
    <Name>R&amp;D &#x57;in</Name>
    <OperatingSystemSection ovf:id="1" vmw:osType="windows2019srv_64Guest"/>
    <ProductSection><Property ovf:key="data_size" ovf:value="100"/></ProductSection>
    <VirtualHardwareSection>
      <System><VirtualSystemType>vmx-11</VirtualSystemType></System>
      ${item(3, 1, { VirtualQuantity: 2 })}
      ${item(3, 1, { VirtualQuantity: 8 }, ' ovf:configuration="large"')}
      ${item(4, 2, { AllocationUnits: "GigaBytes", VirtualQuantity: 4 })}
      ${item(4, 2, { AllocationUnits: "GigaBytes", VirtualQuantity: 64 }, ' ovf:bound="max"')}
      ${item(6, 3, { Address: 0, ResourceSubType: "VirtualSCSI" })}
      ${item(17, 5, { AddressOnParent: 1, HostResource: "ovf:/disk/data", Parent: 3 })}
      ${item(17, 4, { AddressOnParent: 0, HostResource: "ovf:/disk/system", Parent: 3 })}
      ${item(10, 6, { Connection: "lan", ResourceSubType: "VmxNet3" }, "", '<vmw:Config vmw:key="slotInfo.pciSlotNumber" vmw:value="192"/>')}
      ${item(34, 7, { ResourceSubType: "vmware.vtpm" })}
      <vmw:Config vmw:key="firmware" vmw:value="efi"/>
      <vmw:Config vmw:key="bootOptions.efiSecureBootEnabled" vmw:value="true"/>
      <vmw:Config vmw:key="uuid" vmw:value="42010203-0405-0607-0809-0a0b0c0d0e0f"/>
    </VirtualHardwareSection>
  </VirtualSystem>
</Envelope>`;

export const VIRTUALBOX_OVF = `<Envelope>
  <References><File id="f" href="box.vmdk"/></References>
  <DiskSection><Disk diskId="d" fileRef="f" capacity="1048576"/></DiskSection>
  <VirtualSystem id="box">
    <OperatingSystemSection id="96"><vbox:OSType>Debian_64</vbox:OSType></OperatingSystemSection>
    <VirtualHardwareSection>
      ${item(4, 2, { AllocationUnits: "MegaBytes", VirtualQuantity: 512 })}
      ${item(20, 3, { Address: 0, ResourceSubType: "AHCI" })}
      ${item(17, 4, { HostResource: "/disk/d", Parent: 3 }).replaceAll("Item", "StorageItem")}
      ${item(10, 5, { Connection: "NAT", ResourceSubType: "E1000" }).replaceAll("Item", "EthernetPortItem")}
    </VirtualHardwareSection>
    <vbox:Machine uuid="{01020304-0506-0708-090a-0b0c0d0e0f10}"><Hardware>
      <Firmware type="EFI"/>
      <Network><Adapter slot="0"/><Adapter slot="1" enabled="true" MACAddress="080027AABBCC" type="virtio"/></Network>
    </Hardware></vbox:Machine>
  </VirtualSystem>
</Envelope>`;

/** Has the elements that virt-install and libvirt put into a domain by default. */
export const DESKTOP_XML_PATH = new URL("../../fixtures/domains/desktop.xml", import.meta.url);

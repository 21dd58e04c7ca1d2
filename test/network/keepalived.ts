/** A keepalived configuration for tests. */

export function keepalivedConfig(ip: string, priority: number, { intervalSeconds = 0.2, hasVirtualMac = false } = {}): string {
  return `global_defs {
  vrrp_version 3
}
vrrp_instance vip {
  interface eth0
  virtual_router_id 51
  priority ${priority}
  advert_int ${intervalSeconds}
  ${hasVirtualMac ? "use_vmac" : ""}
  virtual_ipaddress {
    ${ip}/16
  }
}
`;
}

/** What roost's firewalls, floating IPs and load balancers mean for a VM in a public cloud (docs/design/056-ec2.md). Pure. */

/** Traffic that may reach an instance outside its tunnel. */
export interface IngressRule {
  /** An IANA protocol number, or `any`. */
  protocol: string;
  ports: readonly [first: number, last: number] | null;
  /** An IPv4 CIDR block. */
  source: string;
}

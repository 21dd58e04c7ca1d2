/** The part of an AWS account that one cloud of one cluster owns. Tags are the only record of it, so any leader can take over. */
import { createHash } from "node:crypto";
import type { CloudContext } from "../driver.ts";
import { AwsClient, type Element, type Parameters } from "./client.ts";

export type Tags = Record<string, string>;

export class Account extends AwsClient {
  readonly tags: Tags;

  constructor(context: CloudContext) {
    super(context);
    // By name, so that a cloud that is created again, for example after a restore of the cluster's state, finds what it left behind.
    this.tags = { "roost:cluster": context.clusterId, "roost:cloud": context.cloud.name };
  }

  /** Lists the resources that have the cloud's tags and pass the filters. */
  find(action: string, name: string, filters: Record<string, string> = {}, more: Parameters = {}): Promise<Element[]> {
    const own = Object.fromEntries(Object.entries(this.tags).map(([key, value]) => [`tag:${key}`, value]));
    return this.list(action, name, { ...toFilters({ ...own, ...filters }), ...more });
  }

  listTags(tags: Tags): Parameters[] {
    return Object.entries({ ...this.tags, ...tags }).map(([Key, Value]) => ({ Key, Value }));
  }

  /** The parameters that tag resources as they are created, so that a crash cannot leave one without tags. */
  tag(types: string[], tags: Tags): Parameters {
    return { TagSpecification: types.map((ResourceType) => ({ ResourceType, Tag: this.listTags(tags) })) };
  }

  /** A name or idempotency token of 64 hexadecimal digits that every leader derives alike. */
  deriveToken(...parts: (string | number)[]): string {
    return createHash("sha256")
      .update(JSON.stringify([...Object.values(this.tags), ...parts]))
      .digest("hex");
  }
}

export function toFilters(filters: Record<string, string>): Parameters {
  return { Filter: Object.entries(filters).map(([Name, value]) => ({ Name, Value: [value] })) };
}

export function readTag(resource: Element, key: string): string {
  return (
    resource
      .list("tagSet")
      .find((tag) => tag.text("key") === key)
      ?.text("value") ?? ""
  );
}

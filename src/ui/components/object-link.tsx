/** A link to an object that a change or a task was about. */
import type { JSX } from "preact";
import { spellKind } from "../../base/text/words.ts";
import { findKind } from "../../model/resources.ts";
import { nodes, vmsByName } from "../client/store.ts";
import { canOpen, matchPage } from "../pages.tsx";
import { objectPath, path } from "../router.ts";

/** The pages that list the kinds which have no page for each object. */
const LISTS: Readonly<Record<string, string>> = {
  backup: "/backups",
  image: "/images",
  snapshot: "/snapshots",
  storage: "/cluster-storage",
  template: "/templates",
  user: "/users",
  volume: "/volumes",
};

interface ObjectName {
  kind: string;
  name: string;
}

function findLink({ kind, name }: ObjectName): { href: string; text: string } | null {
  const list = LISTS[kind];
  if (list !== undefined) return { href: list, text: `Open ${matchPage(list)?.page.name}` };
  const hasPage = { vm: vmsByName.value.has(name), node: nodes.value.some((node) => node.name === name), service: true }[kind];
  if (!(hasPage ?? findKind(kind) !== undefined)) return null;
  return { href: objectPath({ kind, name }), text: `Open ${spellKind(kind)} ${name}` };
}

/** Nothing if the user cannot open its page, or is already there. */
export function ObjectLink(object: ObjectName): JSX.Element | null {
  const link = findLink(object);
  const page = link && matchPage(link.href)?.page;
  if (!link || !page || !canOpen(page) || link.href === path.value) return null;
  return (
    <a class="in-text" href={link.href}>
      {link.text}
    </a>
  );
}

/** Finds by name whatever the cluster has: `/` or Ctrl-K opens it from everywhere. */
import { signal } from "@preact/signals";
import { createRef, type JSX } from "preact";
import type { ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type { ListNetworksResponse__Output, ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { nodeBadge } from "../view-models/node-state.ts";
import { visiblePages } from "../pages.tsx";
import { describeTask } from "../components/tasks.tsx";
import { navigate } from "../router.ts";
import { cluster, nodes, useQuery, vms } from "../client/store.ts";
import { vmAddresses, vmBadge } from "../view-models/vm-state.ts";

const dialog = createRef<HTMLDialogElement>();
const open = signal(false);
const searchText = signal("");
const activeIndex = signal(0);
/** Of each kind. */
const MAX_HITS = 5;

export function openSearch(): void {
  searchText.value = "";
  activeIndex.value = 0;
  open.value = true;
  // Before the next key arrives: whoever types on at once would lose the first letters.
  dialog.current?.showModal();
}

interface Hit {
  name: string;
  what: string;
  href: string;
}

/** Those with the text in their name. Names that begin with it come first. */
function findHits<T>(all: Iterable<T>, text: string, nameOf: (one: T) => string, hitOf: (one: T) => Omit<Hit, "name">): Hit[] {
  const found = [...all].map((one) => ({ one, at: nameOf(one).toLowerCase().indexOf(text) })).filter(({ at }) => at >= 0);
  return found
    .toSorted((a, b) => Math.min(a.at, 1) - Math.min(b.at, 1))
    .slice(0, MAX_HITS)
    .map(({ one }) => ({ name: nameOf(one), ...hitOf(one) }));
}

/** What the page does not know already is read when the search is opened. */
function useHits(): Hit[] {
  const read = (path: string): string => (open.value ? path : "");
  const images = useQuery<ListImagesResponse__Output>(read("/images"), []).value.value?.images ?? [];
  const pools = useQuery<ListPoolsResponse__Output>(read("/pools"), []).value.value?.pools ?? [];
  const networks = useQuery<ListNetworksResponse__Output>(read("/networks"), []).value.value?.networks ?? [];
  const tasks = useQuery<ListTasksResponse__Output>(read("/tasks?pageSize=100"), []).value.value?.tasks ?? [];
  const text = searchText.value.trim().toLowerCase();
  if (!open.value) return [];
  if (text === "")
    return visiblePages()
      .slice(0, MAX_HITS)
      .map(({ name, path }) => ({ name, what: "page", href: path }));
  const name = (one: { name: string }): string => one.name;
  const on = (path: string, one: string): string => `${path}/${encodeURIComponent(one)}`;
  return [
    ...findHits(visiblePages(), text, name, ({ path }) => ({ what: "page", href: path })),
    ...findHits(nodes.value, text, name, (node) => ({ what: `node, ${nodeBadge(node).word}`, href: on("/nodes", node.name) })),
    ...findHits(vms.value.values(), text, name, (vm) => ({ what: `VM, ${vmBadge(vm).word}`, href: on("/vms", vm.name) })),
    ...[...vms.value.values()]
      .filter((vm) => vmAddresses(vm).includes(text))
      .map((vm) => ({ name: vm.name, what: `VM at ${text}`, href: on("/vms", vm.name) })),
    ...findHits(images, text, name, () => ({ what: "image", href: "/images" })),
    ...findHits(pools, text, name, () => ({ what: "pool", href: "/storage" })),
    ...findHits(networks, text, name, () => ({ what: "network", href: "/networks" })),
    ...findHits(tasks, text, describeTask, ({ id }) => ({ what: "task", href: on("/tasks", id) })),
  ];
}

export function Search(): JSX.Element {
  const hits = useHits();
  const choose = (hit: Hit | undefined): void => {
    if (hit === undefined) return;
    dialog.current?.close();
    navigate(hit.href);
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    activeIndex.value = Math.min(hits.length - 1, Math.max(0, activeIndex.value + step));
  };
  return (
    <dialog ref={dialog} aria-label="Search" onClose={(event) => (open.value = event.currentTarget.open)}>
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          choose(hits[activeIndex.value]);
        }}
      >
        <div class="field">
          <input
            type="search"
            aria-label={`Search ${cluster.value?.name ?? ""}`}
            placeholder="A VM or its address, a node, an image, a page"
            value={searchText.value}
            onKeyDown={onKeyDown}
            onInput={(event) => {
              searchText.value = event.currentTarget.value;
              activeIndex.value = 0;
            }}
          />
        </div>
        <table class="rows">
          <tbody>
            {hits.map((hit, i) => (
              <tr key={`${hit.what} ${hit.name} ${hit.href}`} class={i === activeIndex.value ? "at" : undefined}>
                <td>
                  <a href={hit.href} onClick={() => dialog.current?.close()}>
                    {hit.name}
                  </a>
                </td>
                <td class="soft">{hit.what}</td>
                <td class="n">{i === activeIndex.value && <kbd>Enter</kbd>}</td>
              </tr>
            ))}
          </tbody>
        </table>
        {hits.length === 0 && <p class="soft">Nothing has this in its name.</p>}
        <p class="small lo">On every page, ? lists the keys.</p>
      </form>
    </dialog>
  );
}

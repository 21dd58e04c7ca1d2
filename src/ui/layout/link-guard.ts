/** No page has to check whether its reader may open what it links to. */
import { Fragment, options, type VNode } from "preact";
import { isForbidden } from "../pages.tsx";

interface LinkProps {
  href?: string;
  target?: string;
  class?: string;
}

/** From now on, a link to a page that the user cannot open is drawn as its text, or not at all if it looks like a button. */
export function guardLinks(): void {
  const next = options.vnode?.bind(options);
  options.vnode = (vnode: VNode<LinkProps>) => {
    const { props } = vnode;
    // A link with a target may lead to another datacenter, where the user has other roles.
    if (vnode.type === "a" && props.target === undefined && isForbidden(props.href ?? "")) {
      const isButton = props.class?.split(" ").includes("btn") === true;
      Object.assign(vnode, { type: Fragment, props: { children: isButton ? null : props.children } });
    }
    next?.(vnode);
  };
}

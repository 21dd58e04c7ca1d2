/**
 * A topic is a section of the manual with a short name of its own, so that a hint such as `roost docs fencing` leads to that section alone.
 * Its page marks it with an anchor before its heading. Pure.
 */

export const TOPIC_ANCHOR = /^<a id="([a-z0-9-]+)"><\/a>\n\n/gm;

export interface Topic {
  name: string;
  /** From its heading up to the next one of the second level. */
  markdown: string;
}

export function listTopics(page: string): Topic[] {
  return [...page.matchAll(TOPIC_ANCHOR)].map(({ 0: anchor, 1: name, index }) => {
    const [section] = page.slice(index + anchor.length).split(/\n(?=## |<a id=)/, 1);
    return { name: name!, markdown: section! };
  });
}

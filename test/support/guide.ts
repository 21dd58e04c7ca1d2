/** The manual as tests read it, to run what it shows. */
import { readFileSync } from "node:fs";
import { listTopics } from "../../src/model/docs-topics.ts";

/** @param link a how-to guide or one of its topics: `ha`, `ha#fencing` */
export function readGuide(link: string): string {
  const [name, topic] = link.split("#");
  const page = readFileSync(new URL(`../../docs/how-to/${name}.md`, import.meta.url), "utf8");
  const text = topic === undefined ? page : listTopics(page).find((one) => one.name === topic)?.markdown;
  if (text === undefined) throw new Error(`the manual has no topic ${link}`);
  return text;
}

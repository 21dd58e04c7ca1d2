/** roost docs: prints the documentation that is embedded in the binary, so that it is available on any host. */
import { notFound } from "../../base/errors.ts";
import { listTopics, TOPIC_ANCHOR } from "../../model/docs-topics.ts";
import type { RoostCommand } from "../command.ts";
import type { Handlers } from "../handlers.ts";
import type { Io } from "../io.ts";
import { formatTable } from "../output/format.ts";

const findTitle = (markdown: string): string => /^#+ (.*)/m.exec(markdown)?.[1] ?? "";

export function addDocsCommand(program: RoostCommand, io: Io, handlers: Handlers): void {
  program
    .command("docs [page]")
    .description("Print a page or a topic of the documentation, or list them. The web UI serves the same pages under /docs/.")
    .action(async (name: string | undefined) => {
      const pages = [...(await handlers.docs())].map(([path, text]) => ({ path, name: path.replace(/^.*\//, ""), text }));
      const listed = pages.filter(({ path }) => path !== "README");
      if (name === undefined) {
        const rows = listed.flatMap((page) => [
          [page.name, findTitle(page.text)],
          ...listTopics(page.text).map((topic) => [`  ${topic.name}`, `  ${findTitle(topic.markdown)}`]),
        ]);
        return io.out(formatTable(["PAGE", "TITLE"], rows));
      }
      const page = pages.find((one) => one.name === name || one.path === name);
      if (page !== undefined) return io.out(page.text.replaceAll(TOPIC_ANCHOR, ""));
      const topic = pages.flatMap(({ text }) => listTopics(text)).find((one) => one.name === name);
      if (topic !== undefined) return io.out(topic.markdown);
      const mentions = listed.filter(({ text }) => text.toLowerCase().includes(name.toLowerCase()));
      const hint =
        mentions.length === 0
          ? "list the pages with `roost docs`"
          : `these pages mention it: ${mentions.map((one) => one.name).join(", ")}`;
      throw notFound("page", name, hint);
    });
}

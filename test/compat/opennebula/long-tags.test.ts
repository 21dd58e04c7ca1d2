/** The XML parser is slow on long tags, so it never sees one. */
import t from "tap";
import { parseCall } from "../../../src/compat/opennebula/xmlrpc.ts";

const toCall = (value: string): string =>
  `<?xml version='1.0' encoding="UTF-8"?><methodCall><methodName>a</methodName><params><param><value>${value}</value></param></params></methodCall>`;
const WORDS = "b ".repeat(100);

t.test("long tags are refused, wherever they seem to end", async (t) => {
  const tags = [
    `<a ${WORDS}/>`,
    `<?a ${WORDS}?>`,
    `<${"a".repeat(200)}/>`,
    `<a b=">" ${WORDS}/>`,
    `<?a > ${WORDS}?>`,
    `<?a b="?>" ${WORDS}?>`,
    `<!-- <![CDATA[ --><a ${WORDS}/>]]>`,
    `<a b="<![CDATA[" ${WORDS}/>]]>`,
  ];
  for (const tag of tags) t.throws(() => parseCall(toCall(tag)), /longer than 128/, tag.slice(0, 20));
  t.throws(() => parseCall(toCall(`<a ${"b ".repeat(50)}/>`.repeat(1_000))), /more than 50000 characters/);
});

t.test("text is not a tag", async (t) => {
  t.same(parseCall(toCall(`<!-- it's short --><![CDATA[<a ${WORDS}/>]]>`)).params, [`<a ${WORDS}/>`]);
});

/** Reads lists that the API returns in pages. */

/** Fetches all pages. `ask` receives the page token, which is empty for the first page. */
export async function fetchAllPages<Answer extends { nextPageToken: string }, Row>(
  ask: (pageToken: string) => Promise<Answer>,
  rowsOf: (answer: Answer) => readonly Row[],
): Promise<Row[]> {
  const rows: Row[] = [];
  let pageToken = "";
  do {
    const answer = await ask(pageToken);
    rows.push(...rowsOf(answer));
    pageToken = answer.nextPageToken;
  } while (pageToken !== "");
  return rows;
}

/** Whether a request asks for one page. Otherwise the clients return the whole list, because a page can end at any row. */
export function asksForOnePage(request: { pageSize?: unknown; pageToken?: unknown }): boolean {
  return request.pageSize !== undefined || request.pageToken !== undefined;
}

/** Appends the following pages to the lists of a response. Its other fields stay those of the first page. Any other response is returned as it is. */
export async function completeList<Answer>(first: Answer, ask: (pageToken: string) => Promise<Answer>): Promise<Answer> {
  let whole = first as Record<string, unknown> & { nextPageToken?: string };
  while (whole.nextPageToken) {
    const page = (await ask(whole.nextPageToken)) as typeof whole;
    // A warning may be on every page.
    const lists = Object.entries(whole).flatMap(([key, rows]) =>
      Array.isArray(rows) ? [[key, [...new Set(rows.concat(page[key]))]]] : [],
    );
    whole = { ...whole, ...Object.fromEntries(lists), nextPageToken: page.nextPageToken };
  }
  return whole as Answer;
}

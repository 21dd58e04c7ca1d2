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

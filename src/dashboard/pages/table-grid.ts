// The rows of one page of a table. The node cuts long values, so a whole one is read when the user
// asks for it.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { SqlCell, TableDescription } from '../../http/operators/services/sql.ts';
import { showAllButton } from '../long-texts.ts';
import { send, timeoutSignal } from '../requests.ts';
import { type PageRequest, selectValueOf, shownCell, wholeCell } from '../table-rows.ts';

export type Row = readonly SqlCell[];

/** One partition is read at a time, so that a page costs the same however many there are. */
export interface RowSource {
  readonly service: string;
  readonly partition: number | undefined;
}

const timeoutMs = 4_000;

/** @throws Refusal */
export async function fetchRows(
  { service, partition }: RowSource,
  sql: string,
  signal: AbortSignal,
): Promise<Row[]> {
  const body = { service, partition, sql, eachPartition: false, timeoutMs };
  const [, ...lines] = (await (await send('sql', { body, signal })).text()).trimEnd().split('\n');
  return lines.map((line) => JSON.parse(line) as Row);
}

/** @param rows as `selectOf` reads them */
export function gridView(
  table: TableDescription,
  page: PageRequest & RowSource,
  rows: readonly Row[],
): TemplateResult {
  function rowView(row: Row, at: number): TemplateResult {
    const [cells, key = null] = [row.slice(0, -1), row.at(-1)];
    async function read(column: string): Promise<string> {
      const sql = selectValueOf(table, { ...page, from: page.from + at, column, key });
      const [[value, ...presentCells] = []] = await fetchRows(page, sql, timeoutSignal());
      const isSameRow = key !== null || JSON.stringify(presentCells) === JSON.stringify(cells);
      if (value === undefined || !isSameRow) throw new Error('its row has changed or is gone');
      return wholeCell(value).text;
    }
    const views = table.columns.map(({ name }, position) => {
      const { className, text, isCut } = shownCell(cells[position] ?? null);
      return html`<td class=${className}><div dir="auto">${text}</div>${isCut ? showAllButton(name, () => read(name)) : nothing}</td>`;
    });
    return html`<tr>${views}</tr>`;
  }
  return html`<div class="card records" tabindex="0" role="group" aria-label="Rows"><table aria-label="Rows">
    <thead><tr>${table.columns.map(({ name }) => html`<th scope="col">${name}</th>`)}</tr></thead>
    <tbody>${rows.map(rowView)}</tbody>
  </table></div>`;
}

// The table of all lists. On a narrow page each row becomes a block, whose cells carry their titles
// and leave out what is empty.

import { html, nothing, type TemplateResult } from 'lit-html';
import { repeat } from 'lit-html/directives/repeat.js';
import { cutText } from './long-texts.ts';
import type { Tone } from './verdict.ts';
import { formatInteger } from './words.ts';

export interface Column<Item> {
  readonly title: string;
  /** Undefined for an empty cell. */
  readonly cell: (item: Item) => unknown;
  /**
   * A `name` heads its row. A `state` needs no title on a phone, `text` takes the remaining width
   * and cuts a long string, and `buttons` stand at the end.
   */
  readonly style?: 'name' | 'state' | 'number' | 'text' | 'buttons';
}

export interface List<Item> {
  readonly label: string;
  readonly columns: readonly Column<Item>[];
  readonly items: readonly Item[];
  /** By its key, a row keeps its elements, and so the focus, while other rows come and go. */
  readonly keyOf: (item: Item) => string;
  /** A first column of check boxes. */
  readonly checkboxes?:
    | { readonly all: unknown; readonly one: (item: Item) => unknown }
    | undefined;
}

export function listTable<Item>(list: List<Item>): TemplateResult {
  const { label, items, keyOf, checkboxes } = list;
  const cells = new Map(items.map((item) => [item, list.columns.map(({ cell }) => cell(item))]));
  const isUsed = ({ style }: Column<Item>, at: number): boolean =>
    style === 'number' || [...cells.values()].some((rowCells) => rowCells[at] !== undefined);
  const columns = [...list.columns.entries()].filter(([at, column]) => isUsed(column, at));
  const titles = columns.map(
    ([, { title, style = '' }]) => html`<th scope="col" class="is-${style}">${title}</th>`,
  );
  const row = (item: Item): TemplateResult => html`<tr>
    ${checkboxes ? html`<td class="choice">${checkboxes.one(item)}</td>` : nothing}
    ${columns.map(([at, column]) => cellView(column, cells.get(item)?.[at]))}
  </tr>`;
  return html`<table class="rows ${checkboxes ? 'choosable' : ''}" aria-label=${label}>
    <thead><tr>${checkboxes ? html`<td class="choice">${checkboxes.all}</td>` : nothing}${titles}</tr></thead>
    <tbody>${repeat(items, keyOf, row)}</tbody>
  </table>`;
}

/** A zero is an empty cell, so that the counts which matter stand out. */
export function countCell(
  count: number,
  { href, tone }: { readonly href?: string | undefined; readonly tone?: Tone | undefined } = {},
): TemplateResult | undefined {
  if (count === 0) return undefined;
  const look = tone ? `marked ${tone}` : '';
  return href === undefined
    ? html`<span class=${look}>${formatInteger(count)}</span>`
    : html`<a class=${look} href=${href}>${formatInteger(count)}</a>`;
}

function cellView<Item>({ title, style }: Column<Item>, content: unknown): TemplateResult {
  if (style === 'name') return html`<th scope="row" class="is-name"><div>${content}</div></th>`;
  const classes = `is-${style ?? 'plain'} ${content === undefined ? 'blank' : ''}`;
  const shown = style === 'text' && typeof content === 'string' ? cutText(title, content) : content;
  return html`<td class=${classes} data-title=${title}><div>${shown}</div></td>`;
}

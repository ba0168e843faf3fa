// The list of runs, jobs, messages or events: check boxes, the actions on the chosen ones or on
// all, and the way to further pages.

import { html, nothing, type TemplateResult } from 'lit-html';
import { actionButton } from './action-dialog.ts';
import { type AllItems, actionOn, actionOnAll, type Kind } from './item-actions.ts';
import { type Column, listTable } from './list-table.ts';
import { canAct, state, update } from './state.ts';
import { capitalized, formatInteger } from './words.ts';

export interface ItemList<Item> {
  readonly kind: Kind<Item>;
  readonly columns: readonly Column<Item>[];
  readonly items: readonly Item[];
  /** Absent if the items are not all in one state. */
  readonly all?: AllItems<Item> | undefined;
  /** The text to show if the list is empty. */
  readonly emptyText: string;
  readonly footer?: unknown;
}

export function itemList<Item>(list: ItemList<Item>): TemplateResult {
  const { kind, columns, items, emptyText, footer } = list;
  const label = `${capitalized(kind.noun)}s`;
  const choosable = canAct() ? items.filter((item) => kind.verbs.some((it) => it.suits(item))) : [];
  const checkboxes = choosable.length > 0 ? choiceOf(kind, choosable) : undefined;
  return html`<div class="card" ?inert=${state.pageData.isOutdated}>
      ${checkboxes && barView(list)}
      ${items.length > 0 ? listTable({ label, columns, items, keyOf: kind.keyOf, checkboxes }) : html`<p class="none">${emptyText}</p>`}
    </div>
    ${footer}`;
}

/** The buttons on the page of one item. */
export function itemButtons<Item>(kind: Kind<Item>, item: Item): unknown {
  return kind.verbs
    .filter((verb) => verb.suits(item))
    .map((verb) => actionButton(verb.name, actionOn(kind, verb, [item])));
}

function barView<Item>({ kind, items, all }: ItemList<Item>): TemplateResult {
  // An item that has left the page is no longer chosen, since nobody sees it.
  const chosen = items.filter((item) => state.selectedKeys.has(kind.keyOf(item)));
  const buttons = kind.verbs.map((verb) => {
    if (chosen.length === 0)
      return all && items.every(verb.suits)
        ? actionButton(`${verb.name} all`, actionOnAll(kind, verb, all))
        : nothing;
    const eligible = chosen.filter(verb.suits);
    const label = `${verb.name} ${formatInteger(eligible.length)}`;
    return eligible.length > 0 ? actionButton(label, actionOn(kind, verb, eligible)) : nothing;
  });
  const idle = all?.count === undefined ? 'None selected' : `${formatInteger(all.count)} in all`;
  return html`<header class="bar">
    <span class="spacer muted" aria-live="polite">${chosen.length > 0 ? `${formatInteger(chosen.length)} selected` : idle}</span>
    ${buttons}
  </header>`;
}

function choiceOf<Item>(
  { keyOf, nameOf }: Kind<Item>,
  choosable: readonly Item[],
): { all: unknown; one: (item: Item) => unknown } {
  const box = (label: string, boxItems: readonly Item[]): TemplateResult => {
    const keys = boxItems.map(keyOf);
    const count = keys.filter((key) => state.selectedKeys.has(key)).length;
    const toggle = (): void => {
      const others = [...state.selectedKeys].filter((key) => !keys.includes(key));
      update({ selectedKeys: new Set(count === keys.length ? others : [...others, ...keys]) });
    };
    return html`<label><input type="checkbox" aria-label=${label} .checked=${count === keys.length}
      .indeterminate=${count > 0 && count < keys.length} @change=${toggle} /></label>`;
  };
  return {
    all: box('Select all on this page', choosable),
    one: (item) => (choosable.includes(item) ? box(`Select ${nameOf(item)}`, [item]) : nothing),
  };
}

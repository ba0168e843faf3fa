// The pages of a service's data: its tables, and one table with its rows, columns and indexes. They
// only read, through the route of `kommander sql`.

import { html, nothing, type TemplateResult } from 'lit-html';
import { repeat } from 'lit-html/directives/repeat.js';
import type { TableDescription } from '../../http/operators/services/sql.ts';
import type { ClusterOverview } from '../../index.ts';
import { countIn, hrefOf, type Query } from '../address.ts';
import { type Column, listTable } from '../list-table.ts';
import { textBlock } from '../long-texts.ts';
import { hrefWith, navigateTo } from '../navigation.ts';
import type { Page } from '../page.ts';
import { emptyState, heading, loading, pager, tabs } from '../page-parts.ts';
import { notice, prose } from '../parts.ts';
import { fetchJsonWithNulls, Refusal } from '../requests.ts';
import { type PageRequest, rowLimits, selectOf } from '../table-rows.ts';
import { formatInteger } from '../words.ts';
import { fetchRows, gridView, type Row, type RowSource } from './table-grid.ts';

/**
 * The page polls slowly: a node runs only two SQL statements at a time, and operators need them.
 */
const pauseMs = 10_000;

/** The tables, or a string with the node's reason why there are none. */
type Tables = readonly TableDescription[] | string;

interface Rows extends PageRequest, RowSource {
  /** A string says why they could not be read. */
  readonly rows: readonly Row[] | string;
}

export function tablesPage(service: string): Page<Tables> {
  return {
    title: `Data of ${service}`,
    needsFullAccess: true,
    pauseMs,
    read: (signal) => tablesOf(service, signal),
    view: (tables) => html`${heading({ title: 'Data', breadcrumbs: breadcrumbsOf(service) })}
      ${tables === undefined ? loading() : tablesView(service, tables)}`,
  };
}

export function tablePage(
  service: string,
  name: string,
  query: Query,
): Page<{ readonly table?: TableDescription; readonly page?: Rows }> {
  const breadcrumbs = [
    ...breadcrumbsOf(service),
    ['Data', hrefOf(['services', service, 'data'])],
  ] as const;
  return {
    title: `${name} of ${service}`,
    needsFullAccess: true,
    pauseMs,
    async read(signal, cluster) {
      const tables = await tablesOf(service, signal);
      const table = typeof tables === 'string' ? undefined : tables.find((it) => it.name === name);
      if (table === undefined) return {};
      const wanted = { from: countIn(query.from), isReversed: query.order === 'reversed' };
      const partition = countIn(query.partition) || partitionsOf(cluster, service)[0];
      const rows = await fetchRows({ service, partition }, selectOf(table, wanted), signal).catch(
        reasonIn,
      );
      return { table, page: { ...wanted, service, partition, rows } };
    },
    view(answer, cluster) {
      const { table, page } = answer ?? {};
      if (table === undefined || page === undefined) {
        const none = emptyState('There is no such table', `“${service}” has none of this name.`);
        return html`${heading({ title: name, breadcrumbs })}${answer ? none : loading()}`;
      }
      const badge = html`<span class="muted">${kindOf(table)}</span>`;
      return html`${heading({ title: name, breadcrumbs, badge })}
        ${rowsView(table, page, partitionsOf(cluster, service))}
        ${columnsView(service, table)}${indexesView(table)}
        ${textBlock('Definition', table.definition)}`;
    },
  };
}

function breadcrumbsOf(service: string): readonly (readonly [string, string])[] {
  return [
    ['Services', hrefOf(['services'])],
    [service, hrefOf(['services', service])],
  ];
}

function partitionsOf({ partitions }: ClusterOverview, service: string): number[] {
  return partitions.flatMap(({ machine, partitionId }) => (machine === service ? partitionId : []));
}

async function tablesOf(service: string, signal: AbortSignal): Promise<Tables> {
  const body = { service, describe: true };
  return await fetchJsonWithNulls<{ tables: Tables }>('sql', { body, signal }).then(
    ({ tables }) => tables,
    reasonIn,
  );
}

/** The message of a permanent error, which a retry would not fix. @throws any other error */
function reasonIn(error: unknown): string {
  const isPermanent = (code: unknown) => code === 'INVALID_ARGUMENT' || code === 'REQUEST_REFUSED';
  if (error instanceof Refusal && isPermanent(error.code)) return error.message;
  throw error;
}

function kindOf({ kind }: TableDescription): string {
  return kind === 'virtual' ? 'virtual table' : kind;
}

function tableLink(service: string, name: string): TemplateResult {
  return html`<a href=${hrefOf(['services', service, 'data', name])}>${name}</a>`;
}

function tablesView(service: string, items: Tables): TemplateResult {
  if (typeof items === 'string') return emptyState('There are no tables', prose(`${items}.`));
  if (items.length === 0) return emptyState('There are no tables', 'The schema has none.');
  const columns: Column<TableDescription>[] = [
    { title: 'Table', style: 'name', cell: ({ name }) => tableLink(service, name) },
    { title: 'Kind', cell: (table) => (table.kind === 'table' ? undefined : kindOf(table)) },
    {
      title: 'Columns',
      style: 'text',
      cell: (it) => it.columns.map(({ name }) => name).join(', '),
    },
    { title: 'Indexes', style: 'number', cell: ({ indexes }) => indexes.length || undefined },
  ];
  return html`<div class="card">${listTable({ label: 'Tables', columns, items, keyOf: ({ name }) => name })}</div>`;
}

function rowsView(table: TableDescription, page: Rows, partitions: number[]): TemplateResult {
  const { from, isReversed, rows } = page;
  const { shownMax } = rowLimits;
  const order = (text: string, order: string) => ({
    text,
    href: hrefWith({ order, from: '' }),
    isCurrent: isReversed === (order !== ''),
  });
  const orders = [order('From the first', ''), order('From the last', 'reversed')];
  const shown = typeof rows === 'string' ? [] : rows.slice(0, shownMax);
  const pageHref = (to: number): string => hrefWith({ from: to > 0 ? String(to) : '' });
  const range =
    shown.length > 0
      ? `Rows ${formatInteger(from + 1)} to ${formatInteger(from + shown.length)}`
      : '';
  const place = partitions.length > 1 ? ` in partition ${page.partition}` : '';
  const none =
    typeof rows === 'string'
      ? notice('warning', `The rows were not read: ${rows}.`)
      : html`<p class="card none">There are no ${from > 0 ? 'further ' : ''}rows${place}.</p>`;
  // Each page gets a new element, which is scrolled to its top.
  const grid = repeat([[page.partition, isReversed, from].join()], String, () =>
    gridView(table, page, shown),
  );
  return html`<section>
    <header class="wrapping">
      <h2>Rows</h2>
      ${partitions.length > 1 || partitions[0] !== page.partition ? partitionChoice(partitions, page) : nothing}
      ${table.kind === 'view' ? nothing : tabs('Order of the rows', orders)}
    </header>
    ${shown.length > 0 ? grid : none}
    ${pager(range && range + place, {
      First: from > 0 && pageHref(0),
      Previous: from > 0 && pageHref(from - shownMax),
      Next: shown.length === shownMax && rows.length > shownMax && pageHref(from + shownMax),
    })}
  </section>`;
}

function partitionChoice(partitions: readonly number[], { partition }: Rows): TemplateResult {
  const choose = ({ target }: Event): void =>
    navigateTo(hrefWith({ partition: (target as HTMLSelectElement).value, from: '' }));
  // An address may name a partition that was merged since.
  const all = [...new Set([...partitions, partition])];
  return html`<select aria-label="Partition" @change=${choose}>
    ${all.map((id) => html`<option value=${id} .selected=${id === partition}>Partition ${id}</option>`)}
  </select>`;
}

function columnsView(service: string, { columns: items }: TableDescription): unknown {
  const words = (...all: (string | false)[]) => all.filter(Boolean).join(', ') || undefined;
  const columns: Column<(typeof items)[number]>[] = [
    { title: 'Column', style: 'name', cell: ({ name }) => name },
    { title: 'Type', cell: ({ type }) => type || undefined },
    { title: 'Default', cell: ({ defaultSql }) => defaultSql ?? undefined },
    {
      title: 'References',
      cell: (it) => (it.references ? tableLink(service, it.references) : undefined),
    },
    {
      title: 'Constraints',
      style: 'text',
      cell: ({ primaryPosition, isNotNull, isGenerated }) =>
        words(
          primaryPosition > 0 && 'primary key',
          isNotNull && 'not null',
          isGenerated && 'generated',
        ),
    },
  ];
  return listSection('Columns', columns, items);
}

function indexesView({ indexes: items }: TableDescription): unknown {
  const columns: Column<(typeof items)[number]>[] = [
    { title: 'Index', style: 'name', cell: ({ name }) => name },
    { title: 'Unique', cell: ({ isUnique }) => (isUnique ? 'yes' : undefined) },
    { title: 'Partial', cell: ({ isPartial }) => (isPartial ? 'yes' : undefined) },
    {
      title: 'Columns',
      style: 'text',
      cell: (index) => index.columns.map((name) => name ?? '(an expression)').join(', '),
    },
  ];
  return listSection('Indexes', columns, items);
}

function listSection<Item extends { readonly name: string }>(
  label: string,
  columns: readonly Column<Item>[],
  items: readonly Item[],
): unknown {
  if (items.length === 0) return nothing;
  return html`<section>
    <header><h2>${label}</h2></header>
    <div class="card">${listTable({ label, columns, items, keyOf: ({ name }) => name })}</div>
  </section>`;
}

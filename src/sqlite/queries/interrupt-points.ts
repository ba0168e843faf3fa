// Rewrites a SELECT so that it can be stopped, which node:sqlite does not offer. Each of its loops
// gets an interrupt point, called a tick: a condition that is always true, and that now and then
// calls a function which may throw. `guard.ts` uses the rewritten statement only if SQLite gives it
// the same plan as the original.
//
// In simplified form, `SELECT * FROM t WHERE a = 1` becomes
// `SELECT * FROM t WHERE (t._rowid_ % 251 > 1 OR tick()) AND (a = 1)`.
// The rewriting works on tokens, without a parser, and variables such as `from`, `where` and `end`
// are positions of tokens. A source is one table or subquery of a FROM clause; each gets a tick.

import { isSign, libraryPrefix, quoted, statementsOf, type Token, wordOf } from '../sql.ts';

/** Is called for some of the rows of a loop, and returns 1. */
export const tickFunction: string = `${libraryPrefix}_tick`;
/** Like `tickFunction`, but called for every row, in loops that have no rowid to choose rows by. */
export const rowFunction: string = `${libraryPrefix}_row`;

/**
 * Two in every `stride` rowids call `tickFunction`. The stride is a prime, because the rowids of a
 * table may themselves be evenly spaced.
 */
const stride = 251;

/** The rows that a call of `tickFunction` stands for. */
export const rowsPerTick = 125;

/** What a name in FROM stands for in the database. */
export type Relation =
  | { readonly kind: 'table' | 'virtual' }
  | { readonly kind: 'tableWithoutRowid'; readonly keyColumn: string }
  | { readonly kind: 'view'; readonly definition: string };

export interface TickedSql {
  readonly sql: string;
  /**
   * One scan of a table has no tick, because a tick would disable an optimisation (`isShortcut`).
   */
  readonly hasShortcut: boolean;
  /** It reads a virtual table, which may do all its work before its first row. */
  readonly hasSearch: boolean;
}

/** Tokens from `start` up to, but not including, `end`. */
interface Span {
  readonly start: number;
  readonly end: number;
}

/** One statement while it is rewritten. */
interface StatementDraft {
  readonly sql: string;
  readonly tokens: readonly Token[];
  /** For each opening parenthesis, the position of the closing one. */
  readonly closings: ReadonlyMap<number, number>;
  /** The names of the common table expressions. */
  readonly ownNames: ReadonlySet<string>;
  readonly relationOf: (name: string) => Relation | undefined;
  /** By position, what takes the place of a token, and what follows it. */
  readonly replaced: Map<number, string>;
  readonly appended: Map<number, string>;
  hasShortcut: boolean;
  hasSearch: boolean;
}

const afterWhere = ['group', 'having', 'window', 'order', 'limit', 'union', 'except', 'intersect'];
const joinWords = ['natural', 'left', 'right', 'full', 'outer', 'inner', 'cross'];
const afterAlias = ['on', 'using', 'indexed', 'not'];

/** A tick that names no column, which SQLite therefore tests for each row of the outermost loop. */
const outerTick = `${rowFunction}()`;

/**
 * @param sql one statement that SQLite has accepted
 * @returns undefined if it has a loop that cannot be given a condition
 */
export function withInterruptPoints(
  sql: string,
  relationOf: StatementDraft['relationOf'],
): TickedSql | undefined {
  const tokens = statementsOf(sql)[0]?.tokens ?? [];
  const closings = closingsIn(tokens);
  const draft: StatementDraft = {
    sql,
    tokens,
    closings,
    ownNames: cteNamesIn(tokens, closings),
    relationOf,
    replaced: new Map(),
    appended: new Map(),
    hasShortcut: false,
    hasSearch: false,
  };
  // A common table expression with the name of a table or view would also hide it from the views
  // whose text is inserted here.
  if ([...draft.ownNames].some((name) => relationOf(name) !== undefined)) return undefined;
  // From the back, so that an inner SELECT is complete before an outer one adds to its end.
  for (let at = tokens.length - 1; at >= 0; at--)
    if (wordOf(tokens[at]) === 'select' && !tryTickSelect(draft, at)) return undefined;
  const parts = tokens.map(
    (_, at) => (draft.replaced.get(at) ?? textAt(draft, at)) + (draft.appended.get(at) ?? ''),
  );
  return { sql: parts.join(''), hasShortcut: draft.hasShortcut, hasSearch: draft.hasSearch };
}

/** Adds the ticks of the SELECT at this position. @returns false if a source cannot have one */
function tryTickSelect(draft: StatementDraft, select: number): boolean {
  const { tokens } = draft;
  const end = find(draft, { start: select, end: tokens.length }, (at) =>
    afterWhere.includes(wordOf(tokens[at])),
  );
  const isFrom = (at: number): boolean =>
    wordOf(tokens[at]) === 'from' && wordOf(tokens[at - 1]) !== 'distinct';
  const from = find(draft, { start: select, end }, isFrom);
  if (from === end) return true;
  const where = find(draft, { start: from, end }, (at) => wordOf(tokens[at]) === 'where');
  const sources = sourcesIn(draft, { start: from + 1, end: where });
  if (where === end && sources.length === 1 && isShortcut(draft, { select, from, end })) {
    draft.hasShortcut = true;
    return true;
  }
  const ticks = new Set<string>();
  for (const source of sources) {
    const tick = tickOf(draft, source);
    if (tick === undefined) return false;
    const on = find(draft, source, (at) => wordOf(tokens[at]) === 'on');
    // WHERE sees only those rows of an outer join that have matched, so its tick goes into ON.
    if (source.isOuter && on < source.end)
      prependTicks(draft, { start: on, end: source.end }, [tick]);
    else ticks.add(tick);
    if (source.isOuter && on === source.end) ticks.add(outerTick);
  }
  if (where < end) prependTicks(draft, { start: where, end }, [...ticks]);
  else append(draft, end - 1, ` WHERE ${conditionOf([...ticks])} `);
  return true;
}

/**
 * Whether a tick would cost SQLite a shortcut: `SELECT count(*) FROM table` counts by pages, and
 * `IN (SELECT column FROM table)` uses an index.
 */
function isShortcut(
  { tokens, relationOf }: StatementDraft,
  { select, from, end }: Readonly<Record<'select' | 'from' | 'end', number>>,
): boolean {
  const kind = relationOf(tokens[from + 1]?.value ?? '')?.kind;
  if (kind !== 'table' && kind !== 'tableWithoutRowid') return false;
  const column = tokens.slice(select + 1, from).map(({ value }) => value);
  if (wordOf(tokens[select - 2]) === 'in' && isSign(tokens[end], ')'))
    return column.length === 1 || (column.length === 3 && column[1] === '.');
  return (
    column.slice(0, 4).join('') === 'count(*)' &&
    column.length <= (column[4] === 'as' ? 6 : 5) &&
    wordOf(tokens[end]) !== 'group'
  );
}

/** The tables and subqueries of a FROM clause, each with its ON or USING. */
function sourcesIn(draft: StatementDraft, clause: Span): (Span & { readonly isOuter: boolean })[] {
  const { tokens } = draft;
  const isJoin = (at: number): boolean => isSign(tokens[at], ',') || wordOf(tokens[at]) === 'join';
  const sources = [];
  let isOuter = false;
  for (let start = clause.start; start < clause.end;) {
    const join = find(draft, { start, end: clause.end }, isJoin);
    let end = join;
    while (join < clause.end && end > start + 1 && joinWords.includes(wordOf(tokens[end - 1])))
      end -= 1;
    sources.push({ start, end, isOuter });
    isOuter = tokens.slice(end, join).some((token) => /^(?:left|right|full)$/.test(wordOf(token)));
    start = join + 1;
  }
  return sources;
}

/** The condition for the loop over one source. A view is replaced by its own rewritten text. */
function tickOf(draft: StatementDraft, { start, end }: Span): string | undefined {
  const { tokens, relationOf } = draft;
  if (isSign(tokens[start], '('))
    return /^(?:select|with|values)$/.test(wordOf(tokens[start + 1])) ? outerTick : undefined;
  const name = isSign(tokens[start + 1], '.') ? start + 2 : start;
  const relation = relationOf(tokens[name]?.value ?? '');
  // It is a common table expression, or a function such as `json_each`.
  if (relation === undefined) return outerTick;
  // A virtual table may have arguments.
  const after = (draft.closings.get(name + 1) ?? name) + 1;
  const next = wordOf(tokens[after]) === 'as' ? after + 1 : after;
  const hasAlias = next < end && !afterAlias.includes(wordOf(tokens[next]));
  const alias = textAt(draft, hasAlias ? next : name);
  switch (relation.kind) {
    case 'table':
      // The remainders 0 and 1 call the function, so the first row of a short table does, and so
      // does every negative rowid.
      return `${alias}._rowid_ % ${stride} > 1 OR ${tickFunction}()`;
    case 'tableWithoutRowid':
      // The column is named only so that SQLite tests the condition in this table's loop.
      return `${rowFunction}() OR ${alias}.${quoted(relation.keyColumn)}`;
    case 'view': {
      const body = name === start ? bodyOf(relation.definition) : undefined;
      const view = body === undefined ? undefined : withInterruptPoints(body, relationOf);
      if (view === undefined) return undefined;
      draft.hasShortcut ||= view.hasShortcut;
      draft.hasSearch ||= view.hasSearch;
      draft.replaced.set(name, ` (${view.sql})${hasAlias ? '' : ` AS ${alias}`}`);
      return outerTick;
    }
    case 'virtual':
      draft.hasSearch = true;
      return `${rowFunction}() OR ${alias}._rowid_`;
  }
}

/** The SELECT of a view; undefined if the view gives its columns other names. */
function bodyOf(definition: string): string | undefined {
  const tokens = statementsOf(definition)[0]?.tokens ?? [];
  const first = tokens.find((token) => wordOf(token) === 'as' || isSign(token, '('));
  return first?.kind === 'word' ? definition.slice(first.end) : undefined;
}

/**
 * Puts the ticks before a condition, because SQLite tests conditions in their order, and stops at
 * the first that fails.
 */
function prependTicks(draft: StatementDraft, { start, end }: Span, ticks: readonly string[]): void {
  append(draft, start, ` ${conditionOf(ticks)} AND (`);
  append(draft, end - 1, ') ');
}

/** Without `likelihood`, the planner would expect fewer rows, and might choose another plan. */
function conditionOf(ticks: readonly string[]): string {
  return ticks.map((tick) => `likelihood(${tick}, 1.0)`).join(' AND ');
}

function append({ appended }: StatementDraft, at: number, text: string): void {
  appended.set(at, (appended.get(at) ?? '') + text);
}

/**
 * The first position outside of parentheses that passes a test. Otherwise, the end of the span, or
 * of the parentheses around its start.
 */
function find(
  { tokens, closings }: StatementDraft,
  span: Span,
  test: (at: number) => boolean,
): number {
  for (let at = span.start; at < span.end; at = (closings.get(at) ?? at) + 1)
    if (isSign(tokens[at], ')') || test(at)) return at;
  return span.end;
}

/** A token with the spaces and comments before it. */
function textAt({ sql, tokens }: StatementDraft, at: number): string {
  return sql.slice(tokens[at - 1]?.end ?? 0, tokens[at]?.end);
}

function closingsIn(tokens: readonly Token[]): Map<number, number> {
  const closings = new Map<number, number>();
  const openings: number[] = [];
  for (const [at, token] of tokens.entries()) {
    if (isSign(token, '(')) openings.push(at);
    else if (isSign(token, ')')) closings.set(openings.pop() ?? 0, at);
  }
  return closings;
}

/** Finds `name AS (` and `name (columns) AS (`, which may also be the name of a window. */
function cteNamesIn(tokens: readonly Token[], closings: StatementDraft['closings']): Set<string> {
  const names = new Set<string>();
  for (const [at, { value }] of tokens.entries()) {
    const as = (closings.get(at + 1) ?? at) + 1;
    const after = tokens[as + 1];
    const isBody = isSign(after, '(') || /^(?:not|materialized)$/.test(wordOf(after));
    if (wordOf(tokens[as]) === 'as' && isBody) names.add(value);
  }
  return names;
}

// Loads a new bundle as a node would, so that what a node would refuse is never frozen.

import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { messageOf } from '../../base/thrown.ts';
import type { AnyDefinition } from '../../typed/definition.ts';
import { storageOf } from '../../typed/service/store.ts';
import { type Bundled, chainOf, type Parts } from '../chain.ts';
import { exactHash } from '../hashes.ts';
import { bundleName, type VersionsRecord } from '../record.ts';
import { refusal, shown } from './refusal.ts';
import type { Service } from './services.ts';

/** The exports of a bundle. `others` is added only for the check in `environment.ts`. */
interface Exports {
  readonly service?: Partial<Bundled>;
  readonly others?: readonly Partial<Bundled>[];
}

/**
 * Imports the text from a temporary file in the project, where its imports of Kommander resolve.
 *
 * @throws INVALID_ARGUMENT
 */
export async function loadedModule(service: Service, text: string): Promise<Exports> {
  const path = join(service.folder, `.trial-${process.pid}.mjs`);
  const created = mkdirSync(service.folder, { recursive: true });
  try {
    writeFileSync(path, text);
    return await moduleIn(path, exactHash(text));
  } catch (cause) {
    const problem = `its bundle fails to load: ${messageOf(cause)}`;
    throw refusal(`"${service.name}" cannot be frozen: ${problem}`, cause);
  } finally {
    rmSync(created ?? path, { recursive: true, force: true });
  }
}

/** The service that the text exports. @throws INVALID_ARGUMENT */
export async function loaded(service: Service, text: string): Promise<Bundled> {
  const exported: unknown = (await loadedModule(service, text)).service;
  // If the definition lacks `...versions`, `defineMachine` returns a function instead.
  if (typeof exported === 'object' && exported !== null && 'definition' in exported)
    return exported as Bundled;
  throw refusal(
    `the export "${service.name}" of ${shown(service.module)} must be defineMachine({ ...versions, … })`,
  );
}

/** The newest of the versions that are frozen already. */
export async function newestIn(
  { folder }: Service,
  { versions }: VersionsRecord,
): Promise<Bundled | undefined> {
  const newest = versions.at(-1);
  if (newest === undefined) return undefined;
  const path = join(folder, bundleName(newest.number));
  return (await moduleIn(path, newest.hashes.file)).service as Bundled;
}

/** @param hash makes the URL new, or Node.js would return what it has cached for this path */
async function moduleIn(path: string, hash: string): Promise<Exports> {
  return (await import(`${pathToFileURL(path).href}?${hash}`)) as Exports;
}

/**
 * Checks the last of the record's versions, which is `next`, against the one before it.
 *
 * @throws INVALID_ARGUMENT
 */
export function tryVersion(
  service: Service,
  { record, sqlite }: Omit<Parts, 'bundles'>,
  { next, last }: { readonly next: Bundled; readonly last: Bundled | undefined },
): void {
  const versions = record.versions.slice(-2);
  const number = versions.at(-1)?.number ?? 0;
  const hasSql = record.migrationsFolder !== undefined;
  const problem =
    problemOf(next.definition, hasSql) ??
    (last && leftoverOf(next.definition, last.definition, number - 1));
  if (problem !== undefined) throw refusal(`the definition of "${service.name}" ${problem}`);
  try {
    const bundles = { [number - 1]: last, [number]: next };
    chainOf({ record: { ...record, versions }, bundles, sqlite: hasSql ? sqlite : undefined });
  } catch (cause) {
    throw refusal(`"${service.name}" cannot be frozen: ${messageOf(cause)}`, cause);
  }
}

function problemOf(next: Partial<AnyDefinition>, hasSql: boolean): string | undefined {
  const { initial, commands } = next;
  if (commands === undefined) return 'needs commands';
  if (initial === undefined && !hasSql)
    return 'has no initial; give it one, or name a folder of SQL files with --migrations';
  if (initial !== undefined && hasSql && storageOf({ initial }) === undefined)
    return 'has a folder of SQL migrations, but its initial is not in SQLite; leave initial out';
  return undefined;
}

/** Names a field that was meant only for the previous version, and is still in the source. */
function leftoverOf(
  next: Partial<AnyDefinition>,
  last: Partial<AnyDefinition>,
  lastNumber: number,
): string | undefined {
  const own = (['version', 'previous'] as const).filter((name) => next[name] !== undefined);
  if (own.length > 0)
    return `has ${own.join(' and ')}, which ...versions gives it now; delete that`;
  const repeated = (['migrate', 'migrateTimer'] as const).find(
    (name) => next[name] !== undefined && wordsOf(next[name]) === wordsOf(last[name]),
  );
  if (repeated === undefined || (repeated === 'migrateTimer' && keepsTimers(next)))
    return undefined;
  return `still has the ${repeated} of version ${lastNumber}, which would run a second time; delete it`;
}

/**
 * The text of a migration for comparing it: without white space, and without the numbers that
 * esbuild appends to colliding names, which change with other imports.
 */
function wordsOf(step: unknown): string {
  return typeof step === 'function'
    ? withoutNaming(String(step)).replace(/(?<=[\s(,[{!][a-z_$]+)\d+\b|\s/gi, '')
    : String(step);
}

/** Without the calls that keep the names of functions and classes. Bundles of 0.5.0 lack them. */
function withoutNaming(source: string): string {
  const statement =
    /static \{\s*__name\d*\(this, "[^"]*"\);\s*\}|^ *__name\d*\([\w$]+, "[^"]*"\);$/gm;
  const piece =
    /(\/\* @__PURE__ \*\/ __name\d*\()|(?:, "[^"\\\n]*")?\)|\(|\\.|(["'`])(?:\\.|(?!\2)[^\\])*\2/gs;
  /** For each open parenthesis, whether it is that of such a call. */
  const open: boolean[] = [];
  return source.replace(statement, '').replace(piece, (found, naming?: string) => {
    if (naming !== undefined || found === '(') open.push(naming !== undefined);
    const isEnd = /^[,)]/.test(found) && open.pop() === true;
    return naming !== undefined || isEnd ? '' : found;
  });
}

/**
 * Whether it is `migrateTimer: () => undefined`, which may stay in every version: it declares that
 * timers are kept although their schemas transform.
 */
function keepsTimers({ migrateTimer }: Partial<AnyDefinition>): boolean {
  return migrateTimer?.length === 0 && (migrateTimer as () => unknown)() === undefined;
}

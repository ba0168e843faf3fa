// The reload of a running server. Its options and the files that they name are all read and checked
// first, then used at once: one bad file changes nothing. Other changes are reported as waiting for
// a restart.
//
// A reload never adds or removes a protection, so the first token file needs a restart.

import { statSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { isKommanderError } from '../../base/errors.ts';
import { readWrittenText } from '../../net/index.ts';
import { type OptionSources, readServeOptions, type ServeOptions } from '../options/serve.ts';
import { type ServeOptionName, serveOptionTable } from '../options/serve-table.ts';
import type { Log } from './log.ts';
import { checkSecurity } from './security.ts';

/**
 * A reload may change the value of these options. Adding or removing one of them changes how the
 * node is protected, which needs a restart.
 */
const reloadable: ReadonlySet<ServeOptionName> = new Set([
  'logLevel',
  'httpTokenFile',
  'secretFile',
  'tlsCertificate',
  'tlsKey',
  'tlsCa',
  'tlsPins',
] as const);

export interface ReloadContext {
  readonly sources: OptionSources;
  readonly log: Pick<Log, 'answer' | 'setLevel'>;
  /** Reads the credentials of `options`, and returns the function that puts them to use. */
  readonly prepare: (options: ServeOptions) => Promise<() => void>;
}

/**
 * The function that reloads a server and logs the outcome. One reload runs at a time, and at most
 * one waits.
 */
export function reloader(context: ReloadContext, first: ServeOptions): () => Promise<void> {
  let inUse = first;
  let last = Promise.resolve();
  let isWaiting = false;
  return () => {
    if (isWaiting) return last;
    isWaiting = true;
    last = last.then(async () => {
      isWaiting = false;
      inUse = await reload(context, inUse);
    });
    return last;
  };
}

/** @returns the options that are in use afterwards */
async function reload(
  { sources, log, prepare }: ReloadContext,
  inUse: ServeOptions,
): Promise<ServeOptions> {
  try {
    const wanted = readServeOptions({ readText: regularFileText, ...sources });
    await checkSecurity(wanted);
    const { changed, needsRestart } = differences(inUse, wanted);
    const next = { ...inUse, ...Object.fromEntries(changed.map((name) => [name, wanted[name]])) };
    const useCredentials = await prepare(next);
    log.setLevel(next.logLevel);
    useCredentials();
    const level = needsRestart.length === 0 ? 'info' : 'warn';
    log.answer({ level, name: 'settings-reloaded', fields: { changed, needsRestart } });
    return next;
  } catch (error) {
    const fields = isKommanderError(error) ? { reason: error.message } : { error };
    log.answer({ level: 'error', name: 'settings-not-reloaded', fields });
    return inUse;
  }
}

/**
 * The names of the options that differ. Values are left out, because they may contain a password.
 */
function differences(
  inUse: ServeOptions,
  wanted: ServeOptions,
): Record<'changed' | 'needsRestart', ServeOptionName[]> {
  const names = (Object.keys(serveOptionTable) as ServeOptionName[]).filter(
    (name) => !isDeepStrictEqual(inUse[name], wanted[name]),
  );
  const changed = names.filter(
    (name) => reloadable.has(name) && inUse[name] !== undefined && wanted[name] !== undefined,
  );
  return { changed, needsRestart: names.filter((name) => !changed.includes(name)) };
}

/** A second read of a pipe or a terminal would block the node. */
function regularFileText(path: string): string {
  if (!statSync(path).isFile()) throw new Error('only a regular file can be read again');
  return readWrittenText(path);
}

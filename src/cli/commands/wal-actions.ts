// What the commands of `kommander wal` do with the store of a stopped node, and what they print.

import type { Command } from 'commander';
import { usageError } from '../../base/usage-error.ts';
import {
  convertStore,
  entryCounter,
  listSkips,
  type RepairPeers,
  repairStore,
  reportOf,
  skipInStore,
  withClosedStore,
} from '../../offline/index.ts';
import { httpPeers } from '../remote/log-peers.ts';
import { probe } from '../remote/requests.ts';
import { namedTargetOf } from '../remote/target.ts';
import { isJson, jsonLine, note, print } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import { inspectText, printEntries, reportJson, verifyText } from '../text/wal.ts';

export interface EntryRange {
  readonly partitionId: number;
  readonly from: number;
  readonly count: number;
}

/** Prints entries of one partition, or with no `range` what the store holds. */
export async function runInspect(
  command: Command,
  path: string,
  range: EntryRange | undefined,
): Promise<void> {
  if (range === undefined) await printReport(command, path, inspectText);
  else
    await withClosedStore(path, (store) =>
      printEntries(store, range, { isJson: isJson(command), print }),
    );
}

/** Reads and checks everything. @returns whether the store is intact */
export async function runVerify(command: Command, path: string): Promise<boolean> {
  return (await printReport(command, path, verifyText)) === 0;
}

export async function runConvert(
  command: Command,
  paths: { readonly from: string; readonly to: string },
  engine: string,
): Promise<void> {
  const result = await withProgress(command, 'converting', (progress) =>
    convertStore(paths, engine, progress),
  );
  const { from, to, partitionCount, entryCount } = result;
  if (isJson(command)) return print(jsonLine({ ...result, engine }));
  note(
    command,
    `${to}: ${partitionCount} partitions, ${entryCount} entries, engine ${engine}, compared with ${from}`,
  );
}

/**
 * Marks `entry` to be skipped. Without `entry`, lists the entries at which the node has stopped.
 */
export async function runSkip(
  command: Command,
  path: string,
  entry: string | undefined,
): Promise<void> {
  if (entry !== undefined) {
    const what = await skipInStore(path, entry);
    if (isJson(command)) return print(jsonLine({ path, entry, what }));
    return note(command, `${path}: skips ${what}, entry ${entry}; start the node`);
  }
  const entries = await listSkips(path);
  if (isJson(command)) return print(jsonLine({ path, entries }));
  if (entries.length === 0)
    note(
      command,
      `${path}: has not stopped at any entry. If the node hangs, start it once more, and kill it when it hangs again`,
    );
  for (const { text } of entries) print(`${path}: ${text}\n`);
}

export async function runRepair(command: Command, path: string): Promise<void> {
  const peers = await peersOf(command);
  const result = await withProgress(command, 'repairing', (progress) =>
    repairStore(path, peers, progress),
  );
  if (isJson(command)) return print(jsonLine({ path, ...result }));
  const endings = {
    intact: 'the store is intact, there is nothing to repair',
    resumed: 'the repaired store of an earlier run is in its place',
    repaired: `repaired and checked; the damaged store is kept as ${result.keptAs}`,
  };
  for (const line of [...result.repairs, endings[result.outcome]])
    note(command, `${path}: ${line}`);
}

/**
 * The peers from which a repair fetches entries. The URLs of a cluster include that of the stopped
 * node, so URLs that do not answer are left out.
 */
async function peersOf(command: Command): Promise<RepairPeers> {
  const { url, profile } = command.optsWithGlobals<Record<string, string | undefined>>();
  // A default could name another cluster with the same id, such as the one for staging.
  const target = (url ?? profile) === undefined ? undefined : namedTargetOf(command);
  if (target === undefined) {
    throw usageError('name the running peers with --url or --profile: a repair uses no default', {
      option: 'url',
    });
  }
  const probes = await Promise.allSettled(target.urls.map((url) => probe(target, url)));
  const urls = target.urls.filter(
    (_, at) => probes[at]?.status === 'fulfilled' && probes[at].value,
  );
  // If no peer answers, keep all URLs: a repair that needs a peer then reports the actual error.
  if (urls.length === 0) return httpPeers(target.urls, target.credentials);
  for (const url of target.urls)
    if (!urls.includes(url))
      note(command, `${url} does not answer as a running member, and is left out`);
  return httpPeers(urls, target.credentials);
}

/** @returns the number of damaged places */
function printReport(command: Command, path: string, textOf: typeof inspectText): Promise<number> {
  return withProgress(command, 'checking', (progress) =>
    withClosedStore(path, async (store) => {
      const report = await reportOf(store, { progress: entryCounter('read', progress) });
      print(isJson(command) ? reportJson(store, report) : textOf(store, report));
      return report.survey.damageCount;
    }),
  );
}

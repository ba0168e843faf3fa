// What the commands of `kommander wal` do with the store of a stopped node.

import { print } from './cli/output.ts';
import { type ClosedStore, openClosedStore } from './wal-engines.ts';
import {
  inspectText,
  type Print,
  printEntries,
  reportJson,
  reportOf,
  verifyText,
} from './wal-inspect.ts';
import { progressOf } from './wal-progress.ts';

export { convertStore } from './wal-convert.ts';
export { parsePeerUrls } from './wal-peers.ts';
export { repairStore } from './wal-repair.ts';

export interface EntryRange {
  readonly partitionId: number;
  readonly from: number;
  readonly count: number;
}

/** Prints entries of one partition, or with no `range` what the store holds. */
export async function inspectStore(
  path: string,
  range: EntryRange | undefined,
  isJson: boolean,
): Promise<void> {
  await withStore(path, async (store) => {
    if (range !== undefined) {
      await printEntries(store, range, { isJson, print });
      return;
    }
    const report = await reportOf(store, { progress: progressOf('read', say) });
    print(isJson ? reportJson(store, report) : inspectText(store, report));
  });
}

/** Reads and checks everything. @returns whether the store is intact */
export async function verifyStore(path: string, isJson: boolean): Promise<boolean> {
  return withStore(path, async (store) => {
    const report = await reportOf(store, { progress: progressOf('read', say) });
    print(isJson ? reportJson(store, report) : verifyText(store, report));
    return report.survey.damageCount === 0;
  });
}

async function withStore<Result>(
  path: string,
  use: (store: ClosedStore) => Promise<Result>,
): Promise<Result> {
  const store = await openClosedStore(path);
  try {
    return await use(store);
  } finally {
    await store.close();
  }
}

/** Progress and remarks go to standard error, so that the output stays clean. */
export const say: Print = (text) => {
  process.stderr.write(text);
};

// Copies the store of a stopped node to a new directory, in the format of any engine. The source is
// only read. At the end both are read again and compared: metadata, hard states, the positions at
// which the logs begin or are compacted, and every entry.

import { resolve, sep } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import { buildStore, namesIn, placeStore, storeDifferences } from './build.ts';
import { engineNamed, withClosedStore } from './engines.ts';
import { countedItems, entryCounter, type Progress } from './progress.ts';
import { reportOf } from './report.ts';

/**
 * Copies the store in `from` to `to`.
 *
 * @throws INVALID_OPTION   there is no such engine
 * @throws INVALID_ARGUMENT `to` is not empty, or is inside `from`
 * @throws WAL_CORRUPT      the source is damaged
 * @throws WAL_LOCKED, WAL_VERSION, WAL_FAILED, MISSING_DEPENDENCY, DISK_FULL
 */
export async function convertStore(
  paths: { readonly from: string; readonly to: string },
  engineName: string,
  progress: Progress,
): Promise<{ from: string; to: string; partitionCount: number; entryCount: number }> {
  const { from } = paths;
  // Without a trailing slash, because the new store is created in a directory beside it.
  const to = resolve(paths.to);
  const engine = engineNamed(engineName);
  const bad = (problem: string): KommanderError =>
    new KommanderError(`${to} ${problem}: choose a new directory`, {
      code: 'INVALID_ARGUMENT',
      details: { argument: 'TO', path: to },
    });
  if (((await namesIn(to)) ?? []).length > 0) throw bad('is not empty');
  if (to.startsWith(resolve(from) + sep)) throw bad(`lies in ${from}, which is only read`);
  return await withClosedStore(from, async (source) => {
    const { survey } = await reportOf(source, {
      digest: true,
      progress: entryCounter('read', progress),
    });
    if (survey.damageCount > 0) {
      throw new KommanderError(
        `${from} is damaged in ${survey.damageCount} places: \`kommander wal verify\` lists them; repair it first`,
        { code: 'WAL_CORRUPT', details: { path: from, damageCount: survey.damageCount } },
      );
    }
    const entryCount = survey.partitions.reduce((sum, each) => sum + each.entryCount, 0);
    const tempPath = `${to}.unfinished`;
    const items = countedItems(source.items(), entryCounter(`of ${entryCount} written`, progress));
    await buildStore({
      engine,
      tempPath,
      source: from,
      items,
      check: (found) => storeDifferences(survey, found),
    });
    await placeStore(tempPath, to);
    return { from, to, partitionCount: survey.partitions.length, entryCount };
  });
}

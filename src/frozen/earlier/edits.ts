// Lets a node notice that the bundle of a numbered version was edited after it was frozen.

import { relative, resolve } from 'node:path';
import { folderWithSources, textAt } from '../edits.ts';
import { exactHash } from '../hashes.ts';
import { bundleName, type VersionsRecord } from './record.ts';

/**
 * As `editedFiles`, for those bundles. The node runs these files as they are, and cannot
 * tell a formatter's work in them from an edit.
 */
export function editedBundles(
  url: string | undefined,
  record: Pick<VersionsRecord, 'module' | 'versions'>,
): string[] {
  const folder = folderWithSources(url, record);
  if (folder === undefined) return [];
  return record.versions.flatMap(({ number, hashes }) => {
    const text = textAt(folder, bundleName(number));
    const isSame = text === undefined || exactHash(text) === hashes.file;
    return isSame ? [] : relative('.', resolve(folder, bundleName(number)));
  });
}

// The temporary files of an import. They hold the rows in the clear, so only their owner may open
// them, and they lose their name before the first write: a killed process leaves nothing.

import { type FileHandle, mkdtemp, open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { discardPath } from '../../ports/file-system.ts';

/** An empty file for reading and writing. @throws the errors of the file system */
export async function openTemporaryFile(): Promise<FileHandle> {
  const directory = await mkdtemp(join(tmpdir(), 'kommander-import-'));
  try {
    return await open(join(directory, 'rows'), 'wx+', 0o600);
  } finally {
    discardPath(directory);
  }
}

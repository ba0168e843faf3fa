// Opens a file that a command reads.

import { type FileHandle, open } from 'node:fs/promises';
import { messageOf } from '../base/thrown.ts';
import { usageError } from '../base/usage-error.ts';

/** @param option the option of the command line that gave the file @throws INVALID_OPTION */
export async function openInput(file: string, option: string): Promise<FileHandle> {
  try {
    const input = await open(file);
    if (!(await input.stat()).isDirectory()) return input;
    await input.close();
    throw new Error('it is a directory, not a file');
  } catch (cause) {
    throw usageError(`${file} cannot be read: ${messageOf(cause)}`, { option });
  }
}

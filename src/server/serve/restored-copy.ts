// Marks a data directory as a restored copy. A single node from `kommander restore` usually runs
// beside the original cluster, which has since finished the workflows that were running at the
// backup. The marker file keeps the server from repeating their steps.

import { existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';

const fileName = 'restored-copy.txt';

export const copyAdvice: string =
  'This node is a restored copy, so `kommander serve` starts no worker: the steps of unfinished ' +
  `workflows would take effect again. If it replaces the cluster, delete ${fileName} in its data ` +
  'directory, and restart it.';

export function markAsCopy(data: string): Promise<void> {
  return writeFile(join(data, fileName), `${copyAdvice}\n`, { flush: true });
}

export function isCopy(data: string | undefined): boolean {
  return data !== undefined && existsSync(join(data, fileName));
}

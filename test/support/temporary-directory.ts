// A directory for one test. It is not removed in a hook: hooks run in the order in which they were
// added, so the directory would go first, while a node that was opened in it still writes there.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';

/** An empty directory that is removed when the test and all its hooks have ended. */
export function temporaryDirectory(t: Pick<TestContext, 'signal'>, prefix = 'kommander-'): string {
  const directory = mkdtempSync(join(tmpdir(), prefix));
  // The retries are for a process that was killed by a hook, and has not ended yet.
  const remove = (): void => rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  t.signal.addEventListener('abort', remove, { once: true });
  return directory;
}

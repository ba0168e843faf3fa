// Locates the entry files of worker threads. These files exist in the sources and in the installed
// package, but not in a bundle.

import { existsSync } from 'node:fs';
import { KommanderError } from '../base/errors.ts';

export interface ThreadProgram {
  /** The caller's `import.meta.url`, which a bundle in the format CommonJS lacks. */
  readonly callerUrl: string | undefined;
  /** The caller and the program, as paths from the folder `src` without their endings. */
  readonly caller: string;
  readonly program: string;
  /** What needs the thread, and what a user can do without it; both for the message. */
  readonly feature: string;
  readonly alternative: string;
}

/**
 * @throws MISSING_DEPENDENCY the caller is not in its own file: a file of that name near a bundle
 *   would be somebody else's
 */
export function threadProgram(request: ThreadProgram): URL {
  const { callerUrl = '', caller, program, feature, alternative } = request;
  const [, folder, ending] =
    new RegExp(`^(.*)/${caller}(\\.[jt]s)(?:[?#].*)?$`).exec(callerUrl) ?? [];
  const url = folder === undefined ? undefined : new URL(`${folder}/${program}${ending}`);
  // webpack keeps the path that the caller had on the host of the build.
  if (url !== undefined && existsSync(url)) return url;
  throw new KommanderError(
    `${feature} runs files of the package, which a bundle does not have: keep kommander out of the bundle ` +
      `(esbuild: --external:kommander), or ${alternative}`,
    { code: 'MISSING_DEPENDENCY', details: { reason: 'kommander is bundled' } },
  );
}

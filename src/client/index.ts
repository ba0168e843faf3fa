// The client without its recipes, for pages that load this file without a bundler. It must import
// no package, because such a page has no import map. `kommander/client` is `with-recipes.ts`.

import type { ClientOptions } from './api.ts';
import { newWriter } from './core/writer.ts';
import { type KeyClient, keysOf } from './keys/methods.ts';

export {
  type ErrorCode,
  isKommanderError,
  UntypedKommanderError as KommanderError,
} from '../base/errors.ts';

/** @throws INVALID_OPTION */
export function createClient(options: ClientOptions): KeyClient {
  return keysOf(newWriter(options));
}

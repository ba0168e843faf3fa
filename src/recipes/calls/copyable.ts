// The calls of recipes copy their options, and a copy lacks what is inherited or a getter.

import { ownOptions } from '../library.ts';

/** The options with all their values as own properties. A plain object is returned as it is. */
export function copyable<Options extends object | undefined>(options: Options): Options {
  const isPlain = !options || Object.getPrototypeOf(options) === Object.prototype;
  return isPlain ? options : ownOptions(options);
}

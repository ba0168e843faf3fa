// Lets another thread make an adapter again: objects with methods cannot be sent to a thread.

import { sharedValue } from '../base/copies.ts';
import { ownOptions } from '../base/own-options.ts';

/** The call that makes an adapter: `(await import(module))[factory](options)`. */
export interface Blueprint {
  /** A URL, usually `import.meta.url`. */
  readonly module: string;
  /** The name of an exported function. */
  readonly factory: string;
  /** Plain data, except for an `Observer` named `logger`. */
  readonly options: object;
}

/**
 * The blueprint is not a property of the adapter: a wrapper `{ ...adapter, write }` would inherit a
 * property, and the thread would run without the wrapper.
 */
const blueprints = sharedValue('blueprints', new WeakMap<object, Blueprint>());

/** Makes a log store or transport usable with the option `worker`. @returns `adapter` */
export function portable<Adapter extends object>(adapter: Adapter, blueprint: Blueprint): Adapter {
  blueprints.set(adapter, { ...blueprint, options: { ...ownOptions(blueprint.options) } });
  return adapter;
}

/** Undefined unless this very object was given to `portable`. */
export function blueprintOf(adapter: object): Blueprint | undefined {
  return blueprints.get(adapter);
}

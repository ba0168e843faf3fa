// Runs the bundle of a build. It resolves no path and is no file, so it also works in a bundled
// application and on a volume that is mounted with `noexec`.

import { compileFunction } from 'node:vm';
import { isError } from '../../services/commands/thrown.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import type { Bundled } from '../chain.ts';
import type { Build } from './format.ts';

/** Gives the running Kommander's entry with this name, or a module of Node.js. */
export type Require = (name: string) => unknown;

/** A build whose bundle has run. */
export interface LoadedBuild {
  readonly build: Build;
  /** The definition as it was written. */
  readonly sourceDefinition: Partial<AnyDefinition>;
  /** Rewrites the bundle's locations in an error's stack to those of the source. */
  readonly mapStackToSource: (error: unknown) => void;
}

/** @throws what the bundle throws */
export function load(build: Build, require: Require): LoadedBuild {
  const filename = `build-${build.id}.cjs`;
  const module = { exports: {} };
  // The source is ES modules, which are strict.
  const text = `'use strict';${build.text}`;
  const run = compileFunction(text, ['module', 'require'], { filename });
  (run as (own: object, require: Require) => void)(module, require);
  const { definition: sourceDefinition } = (module.exports as { readonly service: Bundled })
    .service;
  const frame = new RegExp(`${filename}:(\\d+):\\d+`, 'g');
  const mapStackToSource = (error: unknown): void => {
    if (!isError(error)) return;
    // The application may have frozen its error, or given it a `stack` of its own.
    const { value, get } = Reflect.getOwnPropertyDescriptor(error, 'stack') ?? {};
    const stack: unknown = get === nativeStack ? error.stack : value;
    if (typeof stack !== 'string') return;
    const located = stack.replace(
      frame,
      (all, line) => sourceLocationOf(build, Number(line)) ?? all,
    );
    if (located !== stack) Reflect.set(error, 'stack', located);
  };
  return { build, sourceDefinition, mapStackToSource };
}

const nativeStack = Reflect.getOwnPropertyDescriptor(new Error(), 'stack')?.get;

function sourceLocationOf({ places: { files, lines } }: Build, line: number): string | undefined {
  for (let at = 0; at < lines.length; at += 3)
    if (lines[at] === line) return `${files[lines[at + 1] as number]}:${lines[at + 2]}`;
  return undefined;
}

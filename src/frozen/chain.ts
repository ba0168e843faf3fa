// Links the definitions of frozen bundles (code that `kommander freeze` has bundled) into the
// versions of one service: a chain in which each definition has its `version` number, and names the
// one before it as `previous`. A bundle itself knows neither, so that old bundles can be removed
// without changing the others.
//
// This file has the parts that builds (`builds/`) and numbered versions (`earlier/`) share.

import { isDeepStrictEqual } from 'node:util';
import { isObject } from '../base/plain-object.ts';
import { copyOf } from '../services/data/copy.ts';
import type { AnyDefinition } from '../services/definition.ts';
import { defineMachine } from '../services/machine.ts';
import { twiceInDryRun } from '../services/service/command-sources.ts';
import { storageOf } from '../services/service/store.ts';
import { type AbsentField, absentFields } from '../services/state/absent-fields.ts';

/** A result of `defineMachine`. */
export type Defined = NonNullable<AnyDefinition['previous']> & {
  readonly definition: AnyDefinition;
};

/** What a bundle exports: the definition as it was written, which may lack `initial`. */
export interface Bundled {
  readonly definition: Partial<AnyDefinition>;
}

/** `defineMachine` for a definition whose types are not known. @throws INVALID_OPTION */
export function define(definition: object): Defined {
  return defineMachine(definition as never) as object as Defined;
}

export type Codecs = Pick<AnyDefinition, 'codec' | 'resultCodec'>;

/**
 * All versions must have the very same codecs, but each bundle has its own copy. So the codecs of
 * one version are picked out here, and `withCodecs` gives them to the others.
 */
// oxlint-disable-next-line typescript/no-deprecated -- This implements it.
export function codecsOf({ codec, resultCodec }: Codecs): Codecs {
  // oxlint-disable-next-line typescript/no-deprecated -- This implements it.
  return { ...(codec && { codec }), ...(resultCodec && { resultCodec }) };
}

/**
 * Replaces the codecs that the definition has by the shared ones. If it has one codec more or fewer
 * than those, that difference stays, so that `defineMachine` refuses the definition.
 */
export function withCodecs<Given extends Codecs>(definition: Given, codecs: Codecs): Given {
  const shared = Object.entries(codecs).filter(([name]) => name in codecsOf(definition));
  return { ...definition, ...Object.fromEntries(shared) };
}

/** The versions written by hand before the first frozen one. They are in that version's bundle. */
export function earlierChain(last: AnyDefinition['previous'], codecs: Codecs): Defined | undefined {
  const definitions: AnyDefinition[] = [];
  for (let each = last; each !== undefined; each = definitions[0]?.previous)
    definitions.unshift(each.definition as AnyDefinition);
  let previous: Defined | undefined;
  for (const each of definitions) previous = define({ ...withCodecs(each, codecs), previous });
  return previous;
}

/**
 * The migration of a state in memory from `previous`: runs the written `migrate`, and then gives
 * each field that is new in `initial` its initial value, unless `migrate` has given it one.
 */
export function addingFields(
  { initial, migrate: writtenMigrate, stateCodec }: AnyDefinition,
  previous: AnyDefinition,
): AnyDefinition['migrate'] {
  const added = (): AbsentField[] => absentFields(initial(), previous.initial());
  if (added().length === 0 || typeof writtenMigrate === 'string') return writtenMigrate;
  return (earlier) => {
    const state = writtenMigrate?.(earlier) ?? earlier;
    const [fields, again] = twiceInDryRun(added);
    for (const [at, { path, value }] of fields.entries()) {
      let holder: unknown = state;
      for (const name of path.slice(0, -1)) holder = isObject(holder) && Reflect.get(holder, name);
      const name = path.at(-1) as string;
      if (!isObject(holder) || name in holder) continue;
      if (again !== undefined && !isDeepStrictEqual(value, again[at]?.value))
        throw new TypeError(
          `initial gives its new field ${path.join('.')} another value at each call, so each replica would get its own. For a random value, call crypto.randomUUID(), or pass the value to a command`,
        );
      // `initial` may return objects that all partitions would share, so the value is copied. A
      // state with its own codec may not be plain data, and so cannot be copied.
      Reflect.set(holder, name, stateCodec === undefined ? copyOf(value) : value);
    }
    return state;
  };
}

/**
 * The draft: a definition that runs the present source in place of the newest frozen version. Its
 * migration is still that of the frozen version, because a migration in the source may be meant for
 * the next version.
 */
export function draftOf(written: AnyDefinition, frozen: AnyDefinition): AnyDefinition {
  const { version, previous, migrate, migrateTimer, _code } = frozen;
  const isInMemory = storageOf(frozen) === undefined && storageOf(written) === undefined;
  const initial = isInMemory ? written.initial : frozen.initial;
  const frozenFields = { version, previous, initial, migrate, migrateTimer, _code };
  return { ...withCodecs(written, codecsOf(frozen)), ...frozenFields } as AnyDefinition;
}

/**
 * Whether it is `migrateTimer: () => undefined`, which is no migration: it declares that timers are
 * kept although their schemas transform.
 */
export function keepsTimers({ migrateTimer }: Partial<AnyDefinition>): boolean {
  return migrateTimer?.length === 0 && (migrateTimer as () => unknown)() === undefined;
}

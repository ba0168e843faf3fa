// Lists the fields that `initial` has in each version of a service, for its node to remember.

import { type InitialFields, initialFieldsMax } from '../../ports/initial-fields.ts';
import type { AnyDefinition } from '../definition.ts';
import { hasFields, objectsMax } from '../state/absent-fields.ts';
import { isOfLibrary } from './commands.ts';
import { storageOf } from './store.ts';
import { versionsOf } from './versions.ts';

/** Empty for a state in SQLite, which checks its schema itself, and for the library's services. */
export function initialFieldsOf(given: AnyDefinition): InitialFields[] {
  const { definition } = versionsOf(given).newest;
  const { previous, _code, version = 1 } = definition;
  if (isOfLibrary(definition) || storageOf(definition)) return [];
  const build = _code?.id ?? _code?.alias;
  const identity = {
    version: build === undefined ? String(version) : `build ${build}`,
    unfrozenVersion: _code?.id === undefined ? String(version) : undefined,
  };
  const earlier = previous ? initialFieldsOf(previous.definition as AnyDefinition) : [];
  return [...earlier, ...objectsIn(definition).map((object) => ({ ...identity, ...object }))];
}

/** As `absentFields`, it looks into nested objects, but not into lists and maps. */
function objectsIn({ initial }: AnyDefinition): Pick<InitialFields, 'path' | 'names'>[] {
  const objects: Pick<InitialFields, 'path' | 'names'>[] = [];
  const pending = [{ path: '', value: stateOf(initial) }];
  let room = initialFieldsMax;
  for (const { path, value } of pending) {
    if (!hasFields(value)) continue;
    const fields = Object.entries(value)
      .filter(([, each]) => each !== undefined)
      .map(([name, each]) => [name.toWellFormed(), each] as const);
    // With a part of an object, a removed field would make room for one that then looks new.
    if (fields.length > room) continue;
    room -= fields.length;
    objects.push({ path, names: fields.map(([name]) => name) });
    for (const [name, each] of fields)
      if (hasFields(each) && pending.length < objectsMax)
        pending.push({ path: `${path}${name}.`, value: each });
  }
  return objects;
}

/** What `initial` throws is reported by the replica that needs it. */
function stateOf(initial: AnyDefinition['initial']): unknown {
  try {
    return initial();
  } catch {
    return undefined;
  }
}

// Checks the definition of a machine, for callers in JavaScript and for what types cannot say.
// oxlint-disable typescript/no-deprecated -- This file implements the options of `apply`.

import { invalidOption, type KommanderError } from '../base/errors.ts';
import { aFlag, aName, type OptionTable, settingsOf, type TestRule } from '../base/option-table.ts';
import { ownOptions } from '../base/own-options.ts';
import { isObject } from '../base/plain-object.ts';
import { type Operation, schemasByName } from './commands/operations.ts';
import { aSynchronousFunction as aFunction, isSynchronous } from './commands/synchronous.ts';
import type { AnyDefinition, JournalBounds } from './definition.ts';
import { isKey } from './service/formats.ts';
import { canSplit, storageOf } from './service/store.ts';

const aCodec: TestRule = {
  expected: 'an object with encode() and decode()',
  accepts: (codec) =>
    ['encode', 'decode'].every((name) => isSynchronous(Reflect.get(Object(codec), name))),
};
const functions: TestRule = {
  expected: 'an object of synchronous functions',
  accepts: (given) => isObject(given) && Object.values(given).every(isSynchronous),
};
const boundsTable: OptionTable<JournalBounds> = {
  keptMs: { min: 0, max: 2 ** 40 },
  keptBytes: { min: 0, max: 2 ** 40 },
  bytesMax: { min: 1_024, max: 2 ** 40, atLeast: { option: 'keptBytes' } },
};
const definitionTable: OptionTable<AnyDefinition> = {
  initial: { ...aFunction, isRequired: true },
  name: aName,
  apply: aFunction,
  commands: functions,
  queries: functions,
  events: schemasByName,
  publicEvents: {
    expected: 'a list of names of events',
    accepts: (given) => Array.isArray(given) && given.every(isKey),
  },
  authorize: { expected: 'a function', accepts: (given) => typeof given === 'function' },
  journal: { expected: 'an object', accepts: isBounds },
  version: { min: 1, max: 1_000_000 },
  previous: {
    expected: 'a result of defineMachine',
    accepts: (given) => typeof given === 'function' && 'definition' in given,
  },
  migrate: {
    expected: 'a synchronous function, or SQL',
    accepts: (given) => typeof given === 'string' || isSynchronous(given),
  },
  migrateTimer: aFunction,
  switchOnDemand: aFlag,
  builtIn: aFlag,
  health: aFunction,
  check: aFunction,
  accepts: aFunction,
  frees: aFunction,
  onError: { choices: ['reject', 'stop'] },
  keyed: aFlag,
  split: aFunction,
  merge: aFunction,
  codec: aCodec,
  stateCodec: aCodec,
  compare: aFlag,
  resultCodec: aCodec,
  _code: { expected: 'an object', accepts: isObject },
};

/**
 * The definition with the fields that it inherits, such as `authorize`, so that copies keep them.
 */
export function ownDefinition(given: object): object {
  return ownOptions(given, Object.keys(definitionTable));
}

/** @throws INVALID_OPTION */
export function checkDefinition(given: object): asserts given is AnyDefinition {
  const definition = settingsOf(definitionTable, { ...given }, { owner: 'a machine' });
  const { split, merge, keyed } = definition;
  if ((split === undefined) !== (merge === undefined))
    throw definitionError(split ? 'merge' : 'split', 'is missing: give split and merge together');
  if (keyed === true && split !== undefined)
    throw definitionError('keyed', 'cannot be given together with split and merge');
  checkKind(definition);
  checkStorage(definition);
  checkVersion(definition);
  if (definition.commands !== undefined) checkOperations(definition);
}

function isBounds(given: unknown): boolean {
  if (isObject(given)) settingsOf(boundsTable, given, { prefix: 'journal.', owner: 'a machine' });
  return isObject(given);
}

function checkKind(definition: AnyDefinition): void {
  const { apply, commands, events, version = 1 } = definition;
  if (apply === undefined && commands === undefined)
    throw definitionError('apply', 'is missing: give commands');
  // Nodes that still run the definition without `commands` would skip their entries.
  if (apply !== undefined && commands !== undefined && version === 1)
    throw definitionError(
      'commands',
      'can join apply only in a new version: give version and previous',
    );
  for (const name of ['name', 'events', 'journal', 'publicEvents', 'authorize'] as const)
    if (definition[name] !== undefined && commands === undefined)
      throw definitionError(name, 'needs commands');
  if (definition.health !== undefined && commands === undefined)
    throw definitionError('health', 'needs commands');
  const unknown = events && definition.publicEvents?.find((name) => !Object.hasOwn(events, name));
  if (unknown !== undefined)
    throw definitionError('publicEvents', `has "${unknown}", which events lacks`);
  const strayOption = (['check', 'accepts', 'frees', 'codec'] as const).find(
    (name) => definition[name],
  );
  if (apply === undefined && strayOption !== undefined)
    throw definitionError(
      strayOption,
      'concerns apply, which this machine lacks. Use the options of command() instead',
    );
}

function checkStorage(definition: AnyDefinition): void {
  const storage = storageOf(definition);
  if (storage === undefined) {
    if (typeof definition.migrate === 'string')
      throw definitionError('migrate', 'must be a function, because the state is not in SQLite');
    return;
  }
  if (definition.commands === undefined)
    throw definitionError('commands', `is missing: a state in ${storage.kind} needs commands`);
  const unsupportedOption = (['keyed', 'split', 'stateCodec'] as const).find(
    (name) => definition[name],
  );
  if (unsupportedOption !== undefined)
    throw definitionError(unsupportedOption, `does not apply to a state in ${storage.kind}`);
}

function checkVersion(definition: AnyDefinition): void {
  const { version = 1, apply } = definition;
  const previous = definition.previous?.definition as AnyDefinition | undefined;
  if (previous === undefined) {
    const strayOption = (['migrate', 'migrateTimer'] as const).find(
      (name) => definition[name] !== undefined,
    );
    if (strayOption !== undefined)
      throw definitionError(strayOption, 'needs previous, the version before');
    return;
  }
  const expected = (previous.version ?? 1) + 1;
  if (version !== expected)
    throw definitionError('version', `must be ${expected}, one above previous`);
  if (storageOf(definition)?.kind !== storageOf(previous)?.kind)
    throw definitionError(
      'initial',
      'must keep the state where previous does: in memory, or in SQLite',
    );
  if (previous.name !== undefined && definition.name !== previous.name)
    throw definitionError('name', `must be "${previous.name}", that of previous`);
  // Entries and kept results do not say which version has encoded them.
  if (definition.resultCodec !== previous.resultCodec)
    throw definitionError('resultCodec', 'must be that of previous');
  if (apply !== undefined && previous.apply !== undefined && definition.codec !== previous.codec)
    throw definitionError('codec', 'must be that of previous');
  // Inherited commands stay public, so dropping `authorize` would open them to every caller.
  if (previous.authorize !== undefined && definition.authorize === undefined)
    throw definitionError(
      'authorize',
      'is missing: previous has it. Repeat it, or allow every call with () => true',
    );
  if (canSplit(previous) && !canSplit(definition))
    throw definitionError(
      previous.keyed === true ? 'keyed' : 'split',
      previous.keyed === true
        ? 'is missing: previous has keyed: true, and a new version must repeat that'
        : 'is missing: previous can be split. Repeat its keys, or its split and merge',
    );
}

/** A call without a key would see only a part of the state after the first split. */
function checkOperations(definition: AnyDefinition): void {
  const { apply, commands = {}, queries = {} } = definition;
  const isSplittable = canSplit(definition);
  for (const [name, { options }] of Object.entries(commands)) {
    checkName('commands', name);
    checkPublic('commands', name, options);
    if (Object.hasOwn(queries, name))
      throw definitionError('queries', `has "${name}", as commands does`);
    if (isSplittable && options?.key === undefined)
      throw definitionError(
        'commands',
        `has "${name}" without a key, although the state can be split`,
      );
  }
  for (const [name, { options }] of Object.entries(queries)) {
    checkName('queries', name);
    checkPublic('queries', name, options);
    if (isSplittable && apply === undefined && (options?.key ?? options?.combine) === undefined)
      throw definitionError(
        'queries',
        `has "${name}" without key or combine, although the state can be split`,
      );
  }
}

/** The HTTP port passes no input without a schema, so a `key` that takes an input needs one. */
function checkPublic(option: string, name: string, options: Operation['options']): void {
  if (options?.public && options.key?.length && options.input === undefined)
    throw definitionError(
      option,
      `has "${name}" with public and key, but no schema: add the option input`,
    );
}

/** A handle with a method `then` would be treated as a promise. */
function checkName(option: string, name: string): void {
  if (name === '' || name === 'then' || name.startsWith('_') || !isKey(name))
    throw definitionError(
      option,
      `has "${name}"; a name must not be empty or "then", nor begin with "_"`,
    );
}

function definitionError(option: string, problem: string): KommanderError {
  return invalidOption(option, `of a machine ${problem}`);
}

// The node of `kommander serve FILE --watch`, which `restarts.ts` restarts after each edit. A
// graceful shutdown leaves no command to replay, so edited code begins with the state as it was.
// Only a state whose shape the edit has changed cannot be used, and is put aside.

import { hash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { defineMachine, type MachineFactory } from '../../index.ts';
import { renamePathSync } from '../../ports/file-system.ts';
import { isDefined } from './services.ts';

/** In the data directory: the version, shape and build of each service that last ran there. */
const shapesFile = 'watched.txt';

/**
 * Defines frozen services again from their present sources. Otherwise the node would run their
 * frozen code, and ignore an edit.
 */
export function asEdited(
  machines: Readonly<Record<string, MachineFactory>>,
): Record<string, MachineFactory> {
  const edited = Object.entries(machines).map(([name, machine]) => {
    const isFrozen = isDefined(machine) && machine.definition._code !== undefined;
    return [name, isFrozen ? defineMachine(machine.definition as never) : machine] as const;
  });
  return Object.fromEntries(edited);
}

/**
 * Moves the data directory aside if the services no longer fit the states in it. A state's shape is
 * by default the names and types of the top-level fields that `initial` returns.
 *
 * @returns the function that notes the present shapes, once the node has opened the directory
 */
export function fitDirectory(
  data: string,
  machines: Readonly<Record<string, MachineFactory>>,
  say: (line: string) => void,
): () => void {
  const file = join(data, shapesFile);
  // `_code` exists if the service is frozen (bundled by `kommander freeze`). Its `alias` is the
  // number that names the bundle, called a build.
  const currentServices = Object.entries(machines).flatMap(([name, machine]) => {
    if (!isDefined(machine)) return [];
    const { version = 1, initial, _code } = machine.definition;
    // Another branch may have frozen other code under the same version number.
    const shape = (initial._shape ?? fieldsOf(initial())) + (_code?.id ?? '');
    const build = _code?.alias?.toString(16);
    return {
      name,
      version,
      digest: hash('sha256', shape),
      build,
      isFirst: _code?.id === undefined,
    };
  });
  const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n') : [];
  const [incompatibleName] = lines.flatMap((line) => {
    const [name, version, digest, build] = line.split(' ');
    const current = currentServices.find((each) => each.name === name);
    // Finds a service whose stored state no longer fits. A different frozen build is no problem,
    // because the node migrates to it. The exception is a service's first build: it counts as the
    // code from before it was frozen, so its shape is compared.
    if (
      current?.build !== undefined &&
      current.build !== build &&
      (build !== undefined || !current.isFirst)
    )
      return [];
    if (digest === undefined || (current !== undefined && current.version > Number(version)))
      return [];
    return current?.version === Number(version) && current.digest === digest ? [] : name;
  });
  if (incompatibleName !== undefined) {
    let count = 1;
    while (existsSync(`${resolve(data)}.${count}`)) count += 1;
    const aside = `${resolve(data)}.${count}`;
    renamePathSync(data, aside);
    const advice =
      currentServices.find(({ name }) => name === incompatibleName)?.build === undefined
        ? 'add a version with migrate'
        : 'stop the server before such an edit, and run kommander freeze after it';
    say(
      `The stored state of "${incompatibleName}" does not fit the edited code, so the node begins empty. Its earlier data is in ${aside}. To keep a state, ${advice}.`,
    );
  }
  const text = currentServices.map(
    ({ name, version, digest, build }) =>
      `${name} ${version} ${digest}${build ? ` ${build}` : ''}\n`,
  );
  return () => writeFileSync(file, text.join(''));
}

function fieldsOf(state: object): string {
  const kindOf = (value: unknown): string => Object.prototype.toString.call(value);
  const fields = Object.entries(state).map(([name, value]) => name + kindOf(value));
  return kindOf(state) + fields.sort().join();
}

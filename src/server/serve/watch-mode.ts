// `kommander serve FILE --watch`. Node.js itself watches the modules, and restarts the server. A
// graceful shutdown leaves no command to replay, so edited code begins with the state as it was.
// Only a state whose shape the edit has changed cannot be used, and is put aside.

import { spawn } from 'node:child_process';
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { defineMachine, type MachineFactory } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';
import { isDefined } from './services.ts';
import { waitForStop } from './signals.ts';

/** Set for the process that Node.js restarts. */
const watchedVariable = '_KOMMANDER_WATCHED';
/** In the data directory: the version, shape and build of each service that last ran there. */
const shapesFile = 'watched.txt';

const notice =
  'An edit takes effect at once, without a new version. Production needs one for every change of a command, which `kommander freeze` makes: replicas and restarts run the stored commands again, and must get the same results.';

export function isWatched(environment: NodeJS.ProcessEnv): boolean {
  return environment[watchedVariable] !== undefined;
}

/** Runs this command line again under the watch of Node.js. @returns its exit code */
export async function runWatched(entryFile: string, say: (line: string) => void): Promise<number> {
  say(notice);
  const flags = [...process.execArgv, '--watch', '--watch-preserve-output'];
  const child = spawn(process.execPath, [...flags, entryFile, ...process.argv.slice(2)], {
    env: { ...process.env, [watchedVariable]: '1' },
    stdio: 'inherit',
  });
  const stop = (): void => void child.kill('SIGTERM');
  void waitForStop(systemClock, false).then(stop);
  process.on('exit', stop);
  const [code] = (await once(child, 'exit')) as [number | null];
  return code ?? 0;
}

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
    renameSync(data, aside);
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

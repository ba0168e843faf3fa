// The package as its users get it: the files that npm would pack, in an empty project outside of
// this repository, with the packages that it names and no others. Installed by hand, which takes a
// moment and no registry; `npm run test:package` has npm do it.

import { execFile } from 'node:child_process';
import { copyFileSync, mkdirSync } from 'node:fs';
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { fencesOf, read, root, withFreePorts } from './pages.ts';

interface PackageJson {
  readonly exports: Readonly<Record<string, string>>;
  readonly dependencies: Readonly<Record<string, string>>;
  readonly optionalDependencies: Readonly<Record<string, string>>;
}

export async function packageJson(): Promise<PackageJson> {
  return JSON.parse(await readFile(path.join(root, 'package.json'), 'utf8')) as PackageJson;
}

/** The files that npm packs, from the package's root. The package is built. */
export async function packedFiles(): Promise<readonly string[]> {
  const flags = ['pack', '--dry-run', '--json', '--ignore-scripts'];
  const { stdout } = await promisify(execFile)('npm', flags, { cwd: root, maxBuffer: 2 ** 24 });
  // An array up to npm 11, an object by names from then on.
  const packs = Object.values(JSON.parse(stdout) as object) as { files: { path: string }[] }[];
  return packs.flatMap(({ files }) => files.map((file) => file.path));
}

export interface UserProject extends AsyncDisposable {
  readonly directory: string;
}

/** An empty project with these files of the package, and the packages that it needs. */
export async function userProject(
  files: readonly string[],
  { withOptional }: { readonly withOptional: boolean },
): Promise<UserProject> {
  const directory = await mkdtemp(path.join(tmpdir(), 'kommander user-'));
  const installed = path.join(directory, 'node_modules');
  await writeFile(path.join(directory, 'package.json'), '{ "private": true }');
  for (const file of files) {
    const copy = path.join(installed, 'kommander', file);
    mkdirSync(path.dirname(copy), { recursive: true });
    copyFileSync(path.join(root, file), copy);
  }
  const { dependencies, optionalDependencies } = await packageJson();
  for (const name of Object.keys({ ...dependencies, ...(withOptional && optionalDependencies) })) {
    const place = path.join(installed, name);
    await mkdir(path.dirname(place), { recursive: true });
    await symlink(path.join(root, 'node_modules', name), place);
  }
  return {
    directory,
    [Symbol.asyncDispose]: () => rm(directory, { recursive: true, force: true }),
  };
}

export interface ReadmeExample {
  readonly program: string;
  /** What its first run prints. */
  readonly output: RegExp;
}

/** The examples of the README, on free ports. */
export async function readmeExamples(): Promise<Record<'log' | 'service', ReadmeExample>> {
  const [log, service] = fencesOf(read('README.md')).filter(({ language }) => language === 'js');
  if (log === undefined || service === undefined) throw new Error('the README lacks an example');
  return {
    log: {
      program: await withFreePorts(log.text),
      // Each node once, in any order, and all with one timestamp.
      output: /^([abc]) (\S+Z\.\d{4}) hello\n(?!\1)([abc]) \2 hello\n(?!\1|\3)[abc] \2 hello\n$/,
    },
    service: { program: service.text, output: /^\{ refusal: undefined, result: 'Ada' \}\n$/ },
  };
}

/** The README's command that begins so, or else the manual's, with the path of a clone in it. */
export function readmeCommand(start: string, clone: string): string {
  const lines = ['README.md', 'docs/start/installation.md'].flatMap((page) =>
    read(page).split('\n'),
  );
  const line = lines.find((each) => each.startsWith(`${start} `));
  if (line === undefined) throw new Error(`the README has no command ${start}`);
  return line.replace('/path/to/the/clone', clone);
}

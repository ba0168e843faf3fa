// A project of a user, in which services are edited, frozen and deployed. Its modules import the
// built package: `npm test` builds first.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import {
  type Build,
  type BuildsFile,
  buildsIn,
  type Head,
  headsIn,
} from '../../src/frozen/builds/format.ts';
import type { VersionsRecord } from '../../src/frozen/earlier/record.ts';
import { placeOf } from '../../src/frozen/edits.ts';
import { exactHash } from '../../src/frozen/hashes.ts';
import type { Service } from '../../src/index.ts';
import { type Outcome, runCommand } from '../support/command-line.ts';
import { root } from '../support/pages.ts';

type Operations = Record<string, (state: never, input: unknown) => unknown>;
/** A service whose types the test does not know. */
export type AnyService = Service<object, Operations, Operations>;

/** Other tests in this process use the working directory, so all paths are absolute. */
export class Project {
  readonly #t: TestContext;
  readonly folder: string;

  constructor(t: TestContext, files: Readonly<Record<string, string>> = {}) {
    mkdirSync(path.join(root, '.kommander'), { recursive: true });
    this.#t = t;
    this.folder = mkdtempSync(path.join(root, '.kommander', 'frozen-'));
    t.after(() => rmSync(this.folder, { recursive: true, force: true, maxRetries: 3 }));
    for (const [name, text] of Object.entries(files)) this.write(name, text);
  }

  path(name: string): string {
    return path.join(this.folder, name);
  }

  read(name: string): string {
    return readFileSync(this.path(name), 'utf8');
  }

  write(name: string, text: string): void {
    mkdirSync(path.dirname(this.path(name)), { recursive: true });
    writeFileSync(this.path(name), text);
  }

  edit(name: string, from: string, to: string): void {
    assert.ok(this.read(name).includes(from), `${name} has ${from}`);
    this.write(
      name,
      this.read(name).replace(from, () => to),
    );
  }

  /** The file `versions.json` of release 0.5.0. */
  record(): VersionsRecord {
    return JSON.parse(this.read('shop.versions/versions.json')) as VersionsRecord;
  }

  /** What `builds.json` has: its head, the current build, and the ids of all builds. */
  builds(): { readonly head: Head; readonly current: Build; readonly ids: string[] } {
    const file = JSON.parse(this.read('shop.versions/builds.json')) as BuildsFile;
    const [head = assert.fail('no head')] = headsIn(file);
    const all = buildsIn(file);
    return {
      head,
      current: all.get(head.current) ?? assert.fail('no build'),
      ids: [...all.keys()],
    };
  }

  /** Runs Git in the project, which `init` makes a repository of its own. */
  git(...given: string[]): string {
    const options = [
      '-c',
      'user.name=Test',
      '-c',
      'user.email=test@example.com',
      '-C',
      this.folder,
    ];
    return execFileSync('git', [...options, ...given], { encoding: 'utf8', stdio: 'pipe' });
  }

  /** Another checkout, or a branch. */
  copy(): Project {
    const other = new Project(this.#t);
    cpSync(this.folder, other.folder, { recursive: true });
    // All projects are parts of this package, but real checkouts have their folders in one place.
    const [from, to] = [this, other].map(({ folder }) => `"place":"${placeOf(folder)}/`);
    for (const file of globSync('**/*.versions/builds.json', { cwd: other.folder }))
      other.write(file, other.read(file).replaceAll(String(from), String(to)));
    return other;
  }

  /** `kommander freeze shop.ts`. In the flags, `@` is the project's folder. */
  run(...flags: string[]): Promise<Outcome> {
    const placed = flags.map((flag) => flag.replace('@', this.folder));
    return runCommand(['freeze', this.path('shop.ts'), ...placed]);
  }

  /** @returns what it prints */
  async freeze(...flags: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.run(...flags);
    assert.equal(code, 0, stdout + stderr);
    return stdout.trimEnd();
  }

  async refuses(reason: RegExp, ...flags: string[]): Promise<void> {
    const { code, stdout, stderr } = await this.run(...flags);
    assert.notEqual(code, 0, stdout);
    assert.match(stdout + stderr, reason);
  }

  /** The exports of `shop.ts`, from a copy, because Node.js loads a path only once. */
  async deployed<Name extends string = 'shop'>(): Promise<Record<Name, AnyService>> {
    return (await import(pathToFileURL(this.copy().path('shop.ts')).href)) as never;
  }
}

/** The services `shop` and `tally`, of which release 0.5.0 has frozen two versions each. */
export function releasedProject(t: TestContext): Project {
  const project = new Project(t);
  const archive = path.join(root, 'test/fixtures/releases/9068625/library-segment.tar.xz');
  const wanted = ['--strip-components=2', 'library-segment/project'];
  execFileSync('tar', ['-xJf', archive, '-C', project.folder, ...wanted]);
  // Without it, the project is a part of this package, and imports that by its name.
  rmSync(project.path('package.json'));
  // The archive's bundles lack the helpers of esbuild, so they have other hashes than at first.
  for (const { number, hashes } of project.record().versions) {
    const present = exactHash(project.read(`shop.versions/${number}.mjs`));
    project.edit('shop.versions/versions.json', hashes.file, present);
  }
  return project;
}

/** A line that imports from a file of the project. */
export function importOf(names: string, file: string): string {
  return `import { ${names} } from ${JSON.stringify(`./${file}`)};`;
}

const head = `import { command, defineMachine, query } from 'kommander';
${importOf('versions', 'shop.versions/index.js')}`;

/** A service in memory, with a constant in a module of its own. */
export const counter: Readonly<Record<string, string>> = {
  'step.ts': 'export const step: number = 1;\n',
  'shop.ts': `${head}
${importOf('step', 'step.ts')}
export const shop = defineMachine({
  ...versions,
  initial: () => ({ total: 0, limits: {} }),
  commands: { add: (state) => (state.total += step) },
  queries: { state: (state) => state },
});
`,
};

/** A service whose tables are in `sql`, as drizzle-kit writes them. */
export const tables: Readonly<Record<string, string>> = {
  'sql/0000_first.sql': `CREATE TABLE \`users\` (\`name\` text PRIMARY KEY NOT NULL, \`city\` text);
--> statement-breakpoint
CREATE TABLE \`posts\` (\`author\` text REFERENCES \`users\`(\`name\`) ON DELETE cascade); -- no line end`,
  'shop.ts': `${head}
export const shop = defineMachine({
  ...versions,
  commands: {
    add: (db, name) => db.run("INSERT INTO users (name, city) VALUES (?, 'Rome')", name).changes,
  },
  queries: { rows: (db, table) => db.all('SELECT * FROM ' + table).map((row) => ({ ...row })) },
});
`,
};

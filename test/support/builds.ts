// Builds of a service without esbuild and without files: the bundle of each only looks up a
// definition of the test. So they serve in test clusters and in the simulator.

import { type Build, type BuildMigration, checksumOf } from '../../src/frozen/builds/format.ts';
import { exactHash } from '../../src/frozen/hashes.ts';
import { openVersions } from '../../src/frozen/index.ts';
import { defineMachine, type Service } from '../../src/index.ts';
import * as sqlite from '../../src/sqlite/index.ts';

type Operations = Record<string, (state: never, input: unknown) => unknown>;
/** A service whose types the test does not know. */
export type AnyService = Service<object, Operations, Operations>;

/** A file of SQL. */
export function file(name: string, sql: string, replaced?: BuildMigration): BuildMigration {
  return {
    name,
    hash: exactHash(sql),
    serial: 1,
    sql,
    ...(replaced && { replaces: [replaced.hash] }),
  };
}

/** The options `migrate` and `migrateTimer` of that build, or else of the one that lists this. */
export function code(
  name: string,
  pins: Pick<BuildMigration, 'build' | 'before'> = {},
): BuildMigration {
  return { name, hash: exactHash(name), serial: 1, ...pins };
}

export class TestBuilds {
  /** The ids of the builds whose bundles have run, in that order. */
  readonly loaded: string[] = [];
  readonly #definitions = new Map<string, object>();
  readonly #builds = new Map<string, Build>();

  /**
   * @param source a line that the bundle has in a comment
   * @returns the id, which follows from the title
   */
  add(
    title: string,
    definition: object,
    migrations: readonly BuildMigration[] = [],
    source = '',
  ): string {
    const id = exactHash(title);
    const build = {
      id,
      version: (definition as { version?: number }).version,
      hasFolder: migrations.some(({ sql }) => sql !== undefined),
      migrations,
      imports: [],
      made: { esbuild: '', code: id, inputs: id },
      places: { files: [], lines: [] },
      text: `module.exports.service = { definition: require('definitions')('${id}') }; // ${source}`,
    };
    this.#definitions.set(id, definition);
    this.#builds.set(id, { ...build, checksum: checksumOf(build) });
    return id;
  }

  /**
   * The service as an application with this build exports it.
   * @param folder by default it carries no other build than those that the migrations need
   */
  image(
    current: string,
    folder: { carried?: readonly string[]; first?: string | undefined } = {},
  ): AnyService {
    const { carried = [], first } = folder;
    const pinned = [current, ...carried].flatMap((id) =>
      (this.#builds.get(id)?.migrations ?? []).flatMap(({ build, before }) => [build, before]),
    );
    const ids = new Set([current, first, ...carried, ...pinned]);
    const head = { current, first, serial: 1, earlier: carried, module: '', sources: {} };
    const definitions = (id: string): unknown => {
      this.loaded.push(id);
      return this.#definitions.get(id);
    };
    const { versions } = openVersions({
      record: { format: 2 },
      builds: [head, ...[...this.#builds.values()].filter(({ id }) => ids.has(id))],
      modules: { definitions, 'kommander/sqlite': sqlite },
    });
    return defineMachine({ ...versions, ...this.#definitions.get(current) } as never) as never;
  }
}

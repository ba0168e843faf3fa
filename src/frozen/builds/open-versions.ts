// `kommander freeze` keeps a service's builds (its bundled code with its migrations) in a folder.
// The application imports `versions` from that folder's `index.js`, and writes
// `defineMachine({ ...versions, … })`. This file makes `versions`, and the other export, `schema`.
//
// The head is the item of `builds.json` that names the current build and the earlier ones. An image
// is the folder's builds as a node uses them, with the current one loaded.

import { invalidOption } from '../../base/errors.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { type Deployed, deployedKey } from '../../services/deployed.ts';
import { type Defined, define } from '../chain.ts';
import { chainOf, type VersionParts } from '../earlier/chain.ts';
import { editedBundles } from '../earlier/edits.ts';
import { editedFiles } from '../edits.ts';
import { joinedSql } from '../origin.ts';
import { type BuildsFile, buildsIn, checksumOf, filesOf, headsIn } from './format.ts';
import type { Image } from './library.ts';
import { load, type Require } from './script.ts';
import { BuildVersions } from './versions.ts';

/** What `index.js` passes. @internal */
export interface BuildsFolder {
  readonly url?: string | undefined;
  readonly builds: BuildsFile;
  /**
   * The entry points of Kommander that the builds require, imported so that a bundler finds them.
   */
  readonly modules: Readonly<Record<string, object>>;
  /** The numbered versions, while the folder keeps them. */
  readonly numbered?: Omit<VersionParts, 'sqlite'> | undefined;
}

/** @throws INVALID_OPTION */
export function openBuilds(folder: BuildsFolder): {
  readonly versions: object;
  readonly schema: string;
} {
  const [head, ...others] = headsIn(folder.builds);
  if (head === undefined || others.length > 0)
    throw invalidOption('version', 'is not known after a merge of branches; run kommander freeze');
  const image = imageOf(folder, head, requireOf(folder.modules));
  const files = filesOf(image.deployedBuild.build.migrations);
  const record = { ...head, migrations: files, versions: folder.numbered?.record.versions ?? [] };
  const { definition } = new BuildVersions(image).newest;
  // `defineMachine` finds this function in the spread `versions`, and lets it make the service. The
  // result carries both the definition in the source and the frozen one, and the node chooses which
  // of them to run.
  const _define = (source: AnyDefinition): object => {
    const deployed: Deployed = {
      definition,
      editedFiles: editedFiles(folder.url, record),
      editedBundles: editedBundles(folder.url, record),
    };
    return Object.assign(machineOf(image, source), { [deployedKey]: deployed });
  };
  // The service as the latest earlier build in the folder has it, for the test of an upgrade.
  const previous = (): object | undefined => {
    const current = head.earlier.find((id) => image.builds.has(id));
    if (current === undefined)
      return image.numberedVersions && define(image.numberedVersions.definition);
    return machineOf(imageOf(folder, { ...head, current }, image.require));
  };
  const versions = { version: head.serial, initial: definition.initial, _define };
  // The getter is not enumerable, so that `...versions` does not load the earlier build.
  Object.defineProperty(versions, 'previous', { get: previous });
  return { versions, schema: joinedSql(files) };
}

/** @throws INVALID_OPTION */
export function imageOf(
  { builds: file, numbered }: Pick<BuildsFolder, 'builds' | 'numbered'>,
  { current, first }: { readonly current: string; readonly first?: string | undefined },
  require: Require,
): Image {
  const builds = buildsIn(file);
  const currentBuild = builds.get(current);
  if (currentBuild === undefined || currentBuild.checksum !== checksumOf(currentBuild))
    throw invalidOption(
      'version',
      `is missing: build ${current} is not as it was frozen; restore builds.json from your version control`,
    );
  const image = { deployedBuild: load(currentBuild, require), builds, require, first };
  const last = numbered?.record.versions.at(-1);
  if (numbered === undefined || last === undefined) return image;
  const { migrations, migrationsFolder } = numbered.record;
  const { sqlite } =
    migrationsFolder === undefined ? {} : (require('kommander/sqlite') as VersionParts);
  const { definition } = chainOf({ ...numbered, sqlite });
  const migrationNames = migrations.map(({ name }) => name);
  return {
    ...image,
    numberedVersions: { definition, id: last.id ?? last.hashes.code, migrationNames },
  };
}

function machineOf(image: Image, source?: AnyDefinition): Defined {
  const versions = new BuildVersions(image, source);
  const { definition } = versions.newest;
  return define({ ...definition, _code: { ...definition._code, versions } });
}

/**
 * Falls back to a real `require`, because a build on the node's disk may need an entry point of
 * Kommander that no build in this folder imports.
 */
function requireOf(modules: BuildsFolder['modules']): Require {
  return (name) =>
    modules[name] ??
    process.getBuiltinModule(name) ??
    (process.getBuiltinModule('node:module').createRequire(import.meta.url)(name) as unknown);
}

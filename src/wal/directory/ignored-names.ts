// Names that do not make a directory count as used. The root of a new volume or a shared folder
// often holds files of the file system or the operating system. Whatever needs an empty directory
// ignores these names and leaves the files alone.

import { readdir } from 'node:fs/promises';
import { join } from 'node:path';

/** In lower case: some of the file systems that create them ignore case. */
const ignoredNames: ReadonlySet<string> = new Set([
  // The roots of ext4, of UFS on FreeBSD, and of volumes with quotas.
  ...[
    'lost+found',
    '.journal',
    '.snap',
    'aquota.user',
    'aquota.group',
    'quota.user',
    'quota.group',
  ],
  // Snapshots and caches of NFS servers, ZFS, Btrfs, GlusterFS, Synology and QNAP.
  ...['.snapshot', '.snapshots', '~snapshot', '.zfs', '.glusterfs', '.trashcan'],
  ...['@eadir', '#recycle', '#snapshot', '@recycle', '.@__thumb'],
  // macOS.
  ...[
    '.ds_store',
    '.localized',
    '.appledouble',
    '.apdisk',
    '.volumeicon.icns',
    '.metadata_never_index',
  ],
  ...['.spotlight-v100', '.trashes', '.fseventsd', '.temporaryitems', '.documentrevisions-v100'],
  // Windows.
  ...['system volume information', '$recycle.bin', 'recycler', 'desktop.ini', 'thumbs.db'],
  // Linux desktops, and placeholders that keep an empty directory in Git.
  ...['.trash', '.directory', '.hidden', '.keep', '.gitkeep', '.gitignore'],
]);

/**
 * Names with a variable part: the trash folder of a user, files removed while they were open (NFS,
 * FUSE), and what macOS writes next to a file on a foreign file system.
 */
const ignoredPattern = /^(?:\.trash-\d+|\.nfs[\da-f]+|\.fuse_hidden[\da-f]+|\._.+)$/i;

/** The folders of a data directory. Each may be a volume that is mounted before the first start. */
export const ownFolderNames: readonly string[] = ['state', 'snapshots', 'evidence'];

/**
 * The names in a directory, except ignored names and those of the node's own folders that are empty
 * (or hold only ignored names). If there are none, the directory counts as empty.
 */
export async function dataNamesIn(path: string): Promise<string[]> {
  const names: string[] = [];
  for (const name of await readdir(path)) {
    const isUnused = ownFolderNames.includes(name) && (await isEmptyFolder(join(path, name)));
    if (!isUnused && !isIgnored(name)) names.push(name);
  }
  return names;
}

/**
 * A folder that cannot be listed counts as not empty: it may be a link to a volume that is not
 * mounted.
 */
function isEmptyFolder(path: string): Promise<boolean> {
  return readdir(path).then(
    (names) => names.every(isIgnored),
    () => false,
  );
}

/** Whether a name is one that file systems, systems and people leave in a directory. */
export function isIgnored(name: string): boolean {
  return ignoredNames.has(name.toLowerCase()) || ignoredPattern.test(name);
}

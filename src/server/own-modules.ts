// Imports the package's own modules with less work. A server has about 500 of them, and for
// each of their imports Node.js would examine the file and read `package.json`, which is an eighth
// of the start. Only the package's programs use this: a library must not hook its host's loader.

import module from 'node:module';

const ownUrl = new URL('../', import.meta.url).href;

/**
 * Runs an import, during which the relative imports of the package's compiled files are taken as
 * they stand. They are all ES modules with their full names.
 */
export async function importOwn<Module>(load: () => Promise<Module>): Promise<Module> {
  // Other runtimes lack this function.
  const hooks = module.registerHooks?.({
    resolve(specifier, context, nextResolve) {
      const { parentURL = '' } = context;
      const isOwn =
        parentURL.startsWith(ownUrl) && !parentURL.includes('/node_modules/', ownUrl.length - 1);
      if (!isOwn || !/^\..*\.js$/.test(specifier)) return nextResolve(specifier, context);
      return { url: new URL(specifier, parentURL).href, format: 'module', shortCircuit: true };
    },
  });
  try {
    return await load();
  } finally {
    hooks?.deregister();
  }
}

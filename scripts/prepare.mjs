// What npm runs after an installation in this folder, and before it packs it: also in the temporary
// clone of whoever installs the package from Git. Only `prepack` may install, so that `npm ci` does
// not call itself.

import process from 'node:process';
import { buildWithoutTools, compile, hasCompiler, note } from './bootstrap.mjs';

if (hasCompiler()) compile();
else if (process.env.npm_lifecycle_event === 'prepack') buildWithoutTools();
else note('not built, because the development packages were left out: "npm run build" does both');

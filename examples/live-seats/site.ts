// Serves the page, and bundles its script. Any web server for static files would do.

import { context } from 'esbuild';

const site = await context({
  absWorkingDir: import.meta.dirname,
  entryPoints: ['page.js'],
  outfile: 'bundle.js',
  bundle: true,
  format: 'esm',
  write: false,
  logLevel: 'error',
});
await site.serve({ host: '127.0.0.1', port: 8100, servedir: import.meta.dirname });
console.log('the page is at http://127.0.0.1:8100');

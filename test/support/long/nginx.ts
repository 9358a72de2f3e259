/** Runs nginx with the manual's recipes, in which only the addresses and the files are replaced. */

import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { parse } from 'yaml';
import type { Settings } from '../e2e/broker.js';
import type { Certificates } from '../e2e/certificates.js';
import { eventually } from '../e2e/deadline.js';
import { blocks } from '../markdown.js';
import { findProgram, lacks } from '../requirements.js';
import { RunningCommand } from '../unit/program/cli/command.js';

const PAGE = 'docs/install.md';
const STREAM_MODULE = '/usr/lib/nginx/modules/ngx_stream_module.so';

const recipeWith = (word: string) => blocks(PAGE, 'nginx').find(block => block.includes(word))!;

/** Returns the keys that the manual gives to a WebSocket listener behind nginx. */
export function listenerSettings(): Settings {
  const { ws } = parse(blocks(PAGE, 'yaml').find(block => block.includes('pingSeconds'))!).listeners;
  return Object.fromEntries(Object.entries(ws).map(([key, value]) => [`listeners.ws.${key}`, String(value)]));
}

/** Returns the section that ends TLS on `port`, and forwards WebSockets and the dashboard. */
export function httpRecipe(
  certificates: Certificates,
  port: number,
  wsPort: number,
  adminPort = 9465,
): string {
  const server = recipeWith('location')
    .replace('listen 443', `listen 127.0.0.1:${port}`)
    .replace(':8080;', `:${wsPort};`)
    .replace(':9465/', `:${adminPort}/`)
    .replace('/etc/shoalmq/public.pem', certificates.certFile)
    .replace('/etc/shoalmq/public.key', certificates.keyFile);
  const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    kind => `${kind}_temp_path ${kind};`,
  );
  return `http { access_log off; ${folders.join(' ')}\n${server} }`;
}

export function lacksStreamModule(): boolean {
  return lacks(existsSync(STREAM_MODULE) ? undefined : 'install libnginx-mod-stream to run them');
}

/** Returns the section that forwards the TCP connections of `port` behind a PROXY header. */
export function streamRecipe(port: number, nodePort: number): string {
  return recipeWith('stream {')
    .replace(/(server 10\S+; )+/, `server 127.0.0.1:${nodePort}; `)
    .replace('listen 8883', `listen 127.0.0.1:${port}`);
}

/** Starts nginx as one process, and waits until `port` is open. The caller kills it. */
export async function startNginx(folder: string, sections: string, port: number): Promise<RunningCommand> {
  const file = join(folder, 'nginx.conf');
  const modules = sections.includes('stream {') ? `load_module ${STREAM_MODULE};` : '';
  const main = `daemon off; master_process off; user ${userInfo().username}; pid nginx.pid; events {}`;
  writeFileSync(file, `${modules} ${main}\n${sections}`);
  const nginx = new RunningCommand(findProgram('nginx')!, ['-e', 'stderr', '-p', folder, '-c', file], folder);
  await eventually(async () => {
    if (nginx.child.exitCode !== null) return;
    const socket = connect(port, '127.0.0.1');
    await once(socket, 'connect');
    socket.destroy();
  });
  if (nginx.child.exitCode !== null) throw new Error(`nginx has ended: ${nginx.stderr}`);
  return nginx;
}

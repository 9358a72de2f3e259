/**
 * `node relay.js DIRECTORY PORT IP...` runs in the bridge's namespace, and forwards the Unix socket `DIRECTORY/IP.sock`
 * to PORT of each host. Files belong to no network namespace, so the suite can reach every host through them. The relay
 * exits when its standard input closes.
 */
import { once } from 'node:events';
import net from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';

const [directory = '', port = '', ...hosts] = process.argv.slice(2);

for (const host of hosts) {
  const server = net.createServer(near => {
    const far = net.connect(Number(port), host);
    // The client sees that its socket closes, and the reason does not matter.
    pipeline(near, far, near, () => undefined);
  });
  server.listen(join(directory, `${host}.sock`));
  await once(server, 'listening');
}
process.stdout.write('ready\n');
process.stdin.resume().once('end', () => process.exit());

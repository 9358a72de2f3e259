/** The scripts that each build plays. */
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import { $ } from '../../../auth/chain/rig.js';
import { freePort } from '../../../e2e/broker.js';
import type { Postgres } from '../../sinks/postgres.js';
import type { Site } from './site.js';

export type Script = (site: Site, postgres: Postgres) => Promise<void>;

const ANN = { username: 'ann', password: 'pw' };
const DEVICE = { username: '00000000-0000-0000-0000-000000000001', password: 'pw' };
export const DEVICE_TABLE = `create table device as select '${DEVICE.username}'::uuid id, 'pw' password_hash, '#' topic`;

async function databaseOf(site: Site, postgres: Postgres) {
  const server = await site.proxyTo(postgres.port);
  const url = postgres.settings('').url.replace(`:${postgres.port}`, `:${server.port}`);
  const source = (column: string, table = 'device') => ({
    kind: 'postgres',
    url,
    query: `select ${column} from ${table} where id = ${$('username')}`,
  });
  return {
    server,
    login: (table?: string) => ({ ...source('password_hash', table), hash: 'plain' }),
    rights: source('topic'),
  };
}

async function keySetOf(site: Site) {
  const { publicKey, privateKey } = await generateKeyPair('ES256');
  const keys = JSON.stringify({ keys: [await exportJWK(publicKey)] });
  const server = await site.httpServer((_, response) => response.end(keys));
  const token = new SignJWT({ sub: 'ann' }).setProtectedHeader({ alg: 'ES256' }).setExpirationTime('1h');
  await server.start();
  return {
    server,
    source: { kind: 'jwt', jwksUrl: server.url },
    user: { ...ANN, password: await token.sign(privateKey) },
  };
}

/** Each of these is played with and without a terminal. */
export const COMMAND_SCRIPTS: Readonly<Record<string, Script>> = {
  async access(site) {
    await site.start();
    site.write('password', 'pw\n');
    await site.run(`
      shoalmq passwd --stdin passwords bob < password
      shoalmq users import passwords
      shoalmq users set ann --stdin < password
      shoalmq acl set --user ann 'allow all home/#'
      shoalmq acl delete --user ann
      shoalmq users delete ann
      shoalmq keys create monitor --role viewer
      shoalmq keys delete monitor
      shoalmq ban add user eve
      shoalmq ban remove user eve
      shoalmq tenants set acme quotas.connectionsMax=5
      shoalmq tenants suspend acme
      shoalmq tenants resume acme
      shoalmq tenants delete acme --yes
      shoalmq reload`);
    await site.noteColour('at the end');
  },

  async messages(site) {
    await site.start();
    await site.logIn({ clientId: 'lamp' });
    await site.run(`
      shoalmq clients kick lamp
      shoalmq clients forget lamp
      shoalmq clients rules set lamp --period 1h
      shoalmq clients rules delete lamp
      shoalmq archive on 'home/#'
      shoalmq publish home/lamp on --retain --qos 1
      shoalmq archive delete --before now --yes
      shoalmq archive off
      shoalmq retained delete 'home/#' --yes
      shoalmq delayed delete --filter '#' --yes
      shoalmq rebirth plant/oven
      shoalmq queues set crew 'jobs/#'
      shoalmq queues update crew --attempts 3
      shoalmq dead-letters resend queue/crew
      shoalmq dead-letters delete queue/crew --yes
      shoalmq queues delete crew --yes`);
    await site.noteColour('at the end');
  },

  async 'a cluster'(site) {
    const port = await freePort();
    await site.start({ 'cluster.port': port, 'cluster.seeds': `127.0.0.1:${port}`, 'rpc.port': 0 });
    await site.run(`
      shoalmq kv put colour blue
      shoalmq kv delete colour
      shoalmq kv rules set voters=3
      shoalmq kv rules unset voters
      shoalmq kv balancers stop merge
      shoalmq kv balancers start merge
      shoalmq traffic set acme =1 --service messages
      shoalmq traffic unset acme --service messages
      shoalmq node drain --force
      shoalmq node undrain`);
  },

  async 'a seed with a bridge whose target is down'(site) {
    await site.start();
    site.write('target', `mqtt://127.0.0.1:${await freePort()}`);
    await site.run(`
      shoalmq publish config 60 --retain --qos 1
      shoalmq bridges set cloud url=$(cat target) --topic 'out/#'
      shoalmq bridges pause cloud
      shoalmq bridges resume cloud
      shoalmq backup seed
      shoalmq backup --keep 1 .`);
    await site.broker.stop();
    await site.run(`
      shoalmq storage compact
      shoalmq storage salvage salvaged`);
    await site.start();
    await site.run('shoalmq import $OLD');
    await site.start();
    await site.run(`
      shoalmq restore seed
      shoalmq bridges delete cloud --yes`);
  },

  async 'chains before their servers'(site, postgres) {
    const [database, keySet] = [await databaseOf(site, postgres), await keySetOf(site)];
    keySet.server.stop();
    site.write('http', { kind: 'http', url: keySet.server.url });
    site.write('keys', keySet.source);
    site.write('database', database.login());
    site.write('misspelt', database.login('devices'));
    await site.start();
    for (const chain of ['login --file http', 'rights --file http', 'login --file keys']) {
      await site.logIn();
      await site.run(`
        shoalmq chains set ${chain}
        shoalmq chains delete ${chain.split(' ')[0]} --yes`);
    }
    await site.logIn();
    await site.run(`
      shoalmq chains test login --file database
      shoalmq chains set login --file database`);
    await database.server.start();
    await site.idle();
    await site.noteColour('after the start of the server', DEVICE);
    await site.run(`
      shoalmq chains set login --file misspelt
      shoalmq chains set login users
      shoalmq chains undo login`);
  },
};

/** These run no command, so a terminal makes no difference. */
export const SERVER_SCRIPTS: Readonly<Record<string, Script>> = {
  async 'an idle node'(site, postgres) {
    const [database, keySet] = [await databaseOf(site, postgres), await keySetOf(site)];
    const http = await site.httpServer((_, response) => response.writeHead(204).end());
    await Promise.all([database.server.start(), http.start()]);
    await site.start({
      'auth.login': JSON.stringify([database.login(), keySet.source, { kind: 'http', url: http.url }]),
      'auth.rights': JSON.stringify([database.rights]),
      'events.webhook.url': http.url,
    });
    await site.noteIdleContacts();
    await site.noteColour('at the end', DEVICE);
  },

  async 'a key set that is away'(site) {
    const { server, source, user } = await keySetOf(site);
    await site.start({ 'auth.login': JSON.stringify([{ ...source, jwksRefreshSeconds: 5 }]) });
    await site.noteColour('at the start', user);
    server.stop();
    for (const when of ['without a login', 'after a login']) {
      await site.idle();
      await site.noteColour(when, user);
    }
  },

  async 'a device with a bad name'(site, postgres) {
    const database = await databaseOf(site, postgres);
    await database.server.start();
    await site.start({ 'auth.login': JSON.stringify([database.login()]) });
    for (let left = 5; left > 0; left--) {
      await site.logIn({ ...DEVICE, username: 'factory-default' });
      await site.idle(1);
    }
    await site.noteColour('while it retries', DEVICE);
  },

  async 'a dead server behind a proxy'(site) {
    let status = 502;
    const proxy = await site.httpServer((_, response) => response.writeHead(status).end());
    await proxy.start();
    await site.start({ 'auth.login': JSON.stringify([{ kind: 'http', url: proxy.url }]) });
    await site.logIn(ANN);
    await site.idle();
    await site.noteColour('long after a refusal', ANN);
    status = 204;
    await site.idle();
    await site.logIn(ANN);
    await site.idle();
    await site.noteColour('after the repair', ANN);
  },
};

/** These lines exit with 1 since release 0.9.0, each for its reason. */
export const INTENDED_FAILURES: Readonly<Record<string, string>> = {
  'chains test login --file database': 'Release 0.8.0 passed the test of a source without trying its server.',
  'chains set login --file misspelt': 'Release 0.8.0 let a misspelt table lock all clients out.',
};

/** No script has these commands. */
export const UNPLAYED: Readonly<Record<string, RegExp>> = {
  'They change nothing.':
    /^(shoalmq|archive (status|export)|start|check-config|config-keys|status|explain|request|refusals|trace|services|dashboard|completion|version)$| (list|show|history|get|count|receivers|members|doctor|places|ranges|stores|test)$/,
  'They need several nodes, stores or sinks.':
    /^(cluster (evict|leave)|node rebalance|traffic place|kv (transfer|split|merge|move|recover|recreate|forget)|bridges hand-over)$/,
};

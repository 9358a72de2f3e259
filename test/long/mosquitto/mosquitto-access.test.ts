/**
 * Runs mosquitto and ShoalMQ on generated configurations, and compares what the same clients can do on each port. After
 * `shoalmq import` no client may do more than before. If the import exits with 0, it must also be able to do no less.
 * `SHOALMQ_MOSQUITTO` names another mosquitto than the installed one.
 */
import { execFileSync } from 'node:child_process';
import { pbkdf2Sync } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { freePort } from '../../support/e2e/broker.js';
import { type Certificates, makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { attempt, type ConnectOptions, connackCode, cutAllClients } from '../../support/e2e/client/client.js';
import type { Transport } from '../../support/e2e/client/wire.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

interface Port {
  readonly address: string;
  readonly port: number;
  readonly transport: Transport;
}

const CERTIFICATE = 'cafile ca.pem; require_certificate true';
/** Each listener is a transport and its lines. The first entry of a case holds the global lines. */
type Case = readonly [global: string, ...listeners: (readonly [Transport, address: string, lines: string])[]];

const FIXED: Readonly<Record<string, Case>> = {
  'anonymous clients on one listener': [
    'per_listener_settings true',
    ['tcp', '127.0.0.1', 'allow_anonymous false; password_file first.passwords'],
    ['ws', '127.0.0.1', 'allow_anonymous true'],
  ],
  'three listeners of one kind and a Unix socket': [
    'per_listener_settings true',
    ['tcp', '127.0.0.1', 'password_file first.passwords; acl_file first.acl'],
    ['tcp', '127.0.0.2', 'password_file second.passwords; acl_file second.acl; allow_anonymous true'],
    ['tcp', 'local.sock', 'allow_anonymous true; acl_file second.acl'],
  ],
  'a certificate and a password': [
    'password_file first.passwords; acl_file first.acl',
    ['tls', '127.0.0.1', CERTIFICATE],
    ['wss', '127.0.0.1', CERTIFICATE],
  ],
  'a certificate as the user': [
    'password_file first.passwords; acl_file first.acl',
    ['tcp', '127.0.0.2', ''],
    ['tls', '127.0.0.1', `${CERTIFICATE}; use_identity_as_username true`],
  ],
  'only certificates, on secure WebSockets': [
    '',
    ['wss', '127.0.0.1', `${CERTIFICATE}; use_identity_as_username true`],
  ],
};

/** Every client may use this topic, also below the mount point `m/`. */
const MARKER = 'the/last/marker';
const FILES = {
  'first.acl': `topic read open\nuser ann\ntopic #\ntopic deny secret\nuser bob\ntopic read $share/g/secret
    topic write open\nuser device-7\ntopic device\npattern own/%u\npattern id/%c\n`,
  'second.acl': 'topic open\nuser ann\ntopic secret\nuser bob\ntopic #\n',
};
const TOPICS = [
  'open',
  'secret',
  'device',
  'own/ann',
  'own/device-7',
  'id/probe',
  '$SYS/x',
  '$share/g/secret',
];
/** Both addresses are loopback, so a listener for one of them must refuse the other. */
const HOSTS = ['127.0.0.1', '127.0.0.2'];

function generate(index: number): Case {
  const random = randomFor(`mosquitto access ${index}`);
  const pick = <T>(...values: T[]) => values[random.u32() % values.length]!;
  const security = () =>
    [
      pick('', 'allow_anonymous true', 'allow_anonymous true', 'allow_anonymous false'),
      pick(
        '',
        'password_file first.passwords',
        'password_file first.passwords',
        'password_file second.passwords',
      ),
      pick('', 'acl_file first.acl', 'acl_file first.acl', 'acl_file second.acl'),
    ].join(';');
  const isPerListener = pick(true, false);
  const listeners = Array.from({ length: pick(1, 2, 2, 3) }, () => {
    const transport = pick<Transport>('tcp', 'tls', 'tls', 'ws', 'wss');
    const identity = pick(
      '',
      '',
      'use_identity_as_username true',
      'use_identity_as_username true',
      'use_subject_as_username true',
    );
    const lines = [
      isPerListener ? security() : '',
      transport === 'tls' || transport === 'wss'
        ? pick('', `${CERTIFICATE}; ${identity}`, `${CERTIFICATE}; ${identity}`)
        : '',
      random.u32() % 8 === 0 ? pick('use_username_as_clientid true', 'mount_point m/', 'max_qos 1') : '',
    ];
    return [transport, pick(...HOSTS), lines.join(';')] as const;
  });
  return [isPerListener ? 'per_listener_settings true' : security(), ...listeners];
}

const DYNAMIC_PLUGIN = ['', ...(existsSync('/usr/lib') ? readdirSync('/usr/lib') : [])]
  .map(folder => join('/usr/lib', folder, 'mosquitto_dynamic_security.so'))
  .find(existsSync);

/** Returns a file of the dynamic security plugin. Its first role lets every client use the marker. */
function generateDynamic(index: number): object {
  const random = randomFor(`dynamic security ${index}`);
  const pick = <T>(...values: T[]) => values[random.u32() % values.length]!;
  const some = <T>(make: (name: string) => T, ...names: string[]) =>
    names.filter(() => pick(true, true, false)).map(make);
  const types = ['publishClientSend', 'publishClientReceive', 'subscribePattern', 'subscribeLiteral'];
  const acl = () => ({
    acltype: pick(...types),
    topic: pick('#', '+', '+/+', 'open', 'secret', 'own/#', 'own/ann', '+/probe'),
    allow: pick(true, true, false),
    priority: pick(0, 0, 1),
  });
  const roles = () => [
    { rolename: 'marker', priority: 9 },
    ...some(rolename => ({ rolename, priority: pick(-1, -1, 2) }), 'c', 'a', 'b'),
  ];
  const client = (username: string) => {
    const salt = Buffer.from('twelve bytes');
    const password = pbkdf2Sync(username[0]!, salt, 101, 64, 'sha512').toString('base64');
    return { username, password, salt: salt.toString('base64'), iterations: 101, roles: roles() };
  };
  const flag = () => pick(true, false);
  return {
    defaultACLAccess: { publishClientSend: flag(), publishClientReceive: flag(), subscribe: flag() },
    clients: [client('ann'), { ...client('bob'), disabled: pick(false, false, true) }],
    groups: ['y', 'x'].map(groupname => ({
      groupname,
      roles: roles(),
      clients: some(username => ({ username, priority: pick(-1, 1) }), 'ann', 'bob'),
    })),
    anonymousGroup: 'x',
    roles: [
      { rolename: 'marker', acls: types.map(acltype => ({ acltype, topic: MARKER, allow: true })) },
      ...['a', 'b', 'c'].map(rolename => {
        const acls = new Map(Array.from({ length: 5 }, acl).map(one => [one.acltype + one.topic, one]));
        return { rolename, acls: [...acls.values()] };
      }),
    ],
  };
}

describe.skipIf(lacksProgram('mosquitto', 'mosquitto_passwd'))(
  'access after an import from mosquitto',
  () => {
    let certificates: Certificates;
    const running: RunningCommand[] = [];
    const run = (file: string, ...args: string[]) => {
      running.push(new RunningCommand(file, args, certificates.directory));
      return running.at(-1)!;
    };
    const write = (name: string, text: string) => writeFileSync(join(certificates.directory, name), text);

    beforeAll(() => {
      certificates = makeCertificates();
      for (const [name, text] of Object.entries(FILES))
        write(name, `${text}pattern ${MARKER}\npattern m/${MARKER}\n`);
      write('first.passwords', 'ann:a\nbob:b\n');
      write('second.passwords', 'bob:b\n');
      for (const name of ['first.passwords', 'second.passwords'])
        execFileSync('mosquitto_passwd', ['-U', name], { cwd: certificates.directory, stdio: 'pipe' });
      mkdirSync(join(certificates.directory, 'conf.d'));
    });
    afterEach(async () => {
      cutAllClients();
      for (const command of running.splice(0)) await command.kill();
    });
    afterAll(() => removeCertificates(certificates));

    /** Writes the configuration. Its last listener goes into an included file. */
    async function configure([global, ...listeners]: Case): Promise<Port[]> {
      const ports: Port[] = [];
      const sections: string[] = [];
      for (const [transport, address, lines] of listeners) {
        const isSocket = address.endsWith('.sock');
        const port = isSocket ? 0 : await freePort();
        ports.push({ address: isSocket ? join(certificates.directory, address) : address, port, transport });
        const protocol = transport.startsWith('w') ? 'protocol websockets' : '';
        const tls =
          transport.endsWith('s') && transport !== 'ws' ? 'certfile server.pem; keyfile server.key' : '';
        sections.push([`listener ${port} ${address}`, protocol, tls, lines].join(';'));
      }
      const textOf = (...parts: string[]) => `${parts.join(';').replace(/(; *)+/g, '\n')}\n`;
      write('conf.d/last.conf', textOf(sections.pop()!));
      const head = [global, `user ${userInfo().username}`, 'set_tcp_nodelay true'];
      write('mosquitto.conf', textOf(...head, ...sections, 'include_dir conf.d'));
      // mosquitto 2.0.11 does not start with WebSocket listeners alone, so it gets a socket that no client uses.
      write('running.conf', textOf(...head, 'listener 0 spare.sock', ...sections, 'include_dir conf.d'));
      return ports;
    }

    function clientsOf(transport: Transport): [name: string, options: ConnectOptions][] {
      const logins: [string, ConnectOptions][] = [
        ['anonymous', {}],
        ['ann', { username: 'ann', password: 'a' }],
        ['bob', { username: 'bob', password: 'b' }],
        ['ann with a wrong password', { username: 'ann', password: 'x' }],
        ['device-7 without a password', { username: 'device-7' }],
      ];
      if (transport === 'tcp' || transport === 'ws') return logins;
      return [
        ...logins,
        ...logins.map(([name, login]): [string, ConnectOptions] => [
          `${name} with a certificate`,
          { ...login, ...certificates.client },
        ]),
        ['a certificate of another authority', certificates.stranger],
      ];
    }

    /**
     * Returns what one client can do. It retains a message on each topic, and reads what it and earlier clients have
     * retained. A topic on which nobody may write is thus not tested for reading.
     */
    async function rightsOf(
      host: string,
      { port, transport }: Port,
      options: ConnectOptions,
    ): Promise<string[]> {
      const target = { host, ports: { [transport]: port || 1 }, ca: certificates.ca };
      const client = await attempt(target, { ...options, transport, version: 5, clientId: 'probe' }).catch(
        () => undefined,
      );
      if (client === undefined || connackCode(client) !== 0) {
        client?.drop();
        return [];
      }
      const rights = ['connect'];
      const posted = new Map(TOPICS.map(topic => [client.post(topic, 'x', { qos: 1, retain: true }), topic]));
      for (let left = posted.size; left > 0; left--) {
        const { messageId, reasonCode = 0 } = await client.expect('puback');
        if (reasonCode < 0x80) rights.push(`write ${posted.get(messageId!)}`);
      }
      // A session's retained messages are sent in the order of its subscriptions, so the marker comes last.
      await client.publish(MARKER, 'x', { qos: 1, retain: true });
      await client.subscribe([
        '#',
        '+',
        '+/+',
        'own/#',
        '+/probe',
        ...TOPICS.filter(topic => topic[0] !== '$'),
      ]);
      await client.subscribe(MARKER, { id: 1 });
      for (
        let next = await client.receive();
        !next.properties?.subscriptionIdentifier;
        next = await client.receive()
      )
        if (next.topic !== MARKER) rights.push(`read ${next.topic}`);
      client.drop();
      return rights;
    }

    async function survey(ports: readonly Port[]): Promise<Set<string>> {
      const found = new Set<string>();
      for (const port of ports)
        for (const host of port.port === 0 ? [port.address] : HOSTS)
          for (const [name, options] of clientsOf(port.transport))
            for (const right of await rightsOf(host, port, options))
              found.add(`${port.transport} ${host}:${port.port}, ${name}: ${right}`);
      return found;
    }

    async function compare(given: Case): Promise<number | null> {
      const ports = await configure(given);
      const mosquitto = run(process.env.SHOALMQ_MOSQUITTO ?? findProgram('mosquitto')!, '-c', 'running.conf');
      await mosquitto.waitFor(/version \S+ running/, 'stderr');
      // The first round leaves the retained messages, so that the order of the clients decides nothing in the second.
      await survey(ports);
      const before = await survey(ports);
      await mosquitto.kill();

      rmSync(join(certificates.directory, 'data'), { recursive: true, force: true });
      const { code } = await run(process.execPath, COMMAND, 'import', 'mosquitto.conf', '--force').outcome();
      const yaml = readFileSync(join(certificates.directory, 'shoalmq.yaml'), 'utf8');
      const context = `${JSON.stringify(given)}\n${yaml}`;
      if (!yaml.includes('enabled: true')) {
        expect(code, context).toBe(1);
        return code;
      }
      const set = ['admin.enabled=false', 'metrics.enabled=false', 'threads.mqtt=1'].flatMap(entry => [
        '--set',
        entry,
      ]);
      await run(process.execPath, COMMAND, 'start', '--config', 'shoalmq.yaml', ...set).waitFor(
        /^(tcp|tls|wss?) /m,
      );
      if (code === 0) await survey(ports);
      const after = await survey(ports);
      const gained = [...after].filter(right => !before.has(right));
      expect(gained, `gained with ${context}`).toEqual([]);
      // With libwebsockets, mosquitto ignores the address of a WebSocket listener, so only that address counts.
      const isDue = (right: string) =>
        ports.some(({ address, port }) => right.includes(` ${address}:${port},`));
      const lost = [...before].filter(right => !after.has(right) && isDue(right));
      if (code === 0) expect(lost, `lost with ${context}`).toEqual([]);
      return code;
    }

    it.each(Object.entries(FIXED))('is not wider with %s', async (_, given) => {
      expect(await compare(given)).toBe(0);
    });

    it.skipIf(DYNAMIC_PLUGIN === undefined).each(Array.from({ length: cases(0.4) }, (_, index) => index))(
      'is not wider with generated dynamic security %i',
      async index => {
        write('dynamic.json', JSON.stringify(generateDynamic(index)));
        const lines = `allow_anonymous ${index % 3 > 0}; plugin ${DYNAMIC_PLUGIN}; plugin_opt_config_file dynamic.json`;
        await compare([lines, ['tcp', '127.0.0.1', '']]);
      },
    );

    it.each(Array.from({ length: cases(0.4) }, (_, index) => index))(
      'is not wider in generated case %i',
      async index => {
        await compare(generate(index));
      },
    );
  },
);

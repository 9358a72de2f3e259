/** Generates a Python client from the OpenAPI document, and uses it. */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { useBroker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { lacksProgram } from '../../support/requirements.js';

const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });

const PROGRAM = `
import base64, json, sys
from shoal import AuthenticatedClient
from shoal.api.clients import get_api_v1_clients
from shoal.api.emqx import get_api_v5_monitor_current
from shoal.api.messages import delete_api_v1_retained, get_api_v1_retained_message, post_api_v1_publish
from shoal.api.storage import get_kv_ranges
from shoal.models import MessageProperties, NewMessage

client = AuthenticatedClient(sys.argv[1], prefix='Basic', token=base64.b64encode(sys.argv[2].encode()).decode())
properties = MessageProperties(user_properties=[['a', 'b']])
post_api_v1_publish.sync(client=client, body=NewMessage(topic='t', payload='on', qos=1, retain=True, properties=properties))
print(json.dumps([
    [one.client_id for one in get_api_v1_clients.sync(client=client, connected=True).items],
    get_api_v1_retained_message.sync(client=client, topic='t').properties.user_properties,
    delete_api_v1_retained.sync(client=client, filter_='t').deleted,
    type(get_api_v1_retained_message.sync(client=client, topic='t')).__name__,
    type(get_kv_ranges.sync(client=client).ranges[0]).__name__,
    get_api_v5_monitor_current.sync(client=client).live_connections,
]))
`;

it.skipIf(lacksProgram('python3'))('openapi-python-client makes a working client', async () => {
  const api = new ApiClient(broker);
  const bin = join(broker.dataDir, 'venv/bin');
  const env = { ...process.env, PATH: `${bin}:${process.env.PATH}` };
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(program, args, { cwd: broker.dataDir, env });
  await run('python3', '-m', 'venv', 'venv');
  await run(join(bin, 'pip'), 'install', '--quiet', '--no-compile', 'openapi-python-client==0.29.1');
  writeFileSync(
    join(broker.dataDir, 'openapi.json'),
    JSON.stringify((await api.send('GET /api/v1/openapi.json')).body),
  );
  const options = ['--path', 'openapi.json', '--meta', 'none', '--output-path', 'shoal'];
  const generated = await run(join(bin, 'openapi-python-client'), 'generate', ...options);
  // The generator cannot read streams.
  expect((generated.stdout + generated.stderr).match(/WARNING.*/g)?.sort()).toEqual([
    expect.stringContaining('GET /api/v1/trace'),
    expect.stringContaining('POST /api/v1/setup/lock'),
    expect.stringContaining('POST /api/v1/users/import'),
  ]);

  await connect(broker, { version: 5, clientId: 'sensor' });
  const { secret } = (await api.send('POST /api/v1/keys', { name: 'python', role: 'administrator' })).body;
  const { stdout } = await run(join(bin, 'python'), '-c', PROGRAM, api.url, `python:${secret}`);
  expect(JSON.parse(stdout)).toEqual([['sensor'], [['a', 'b']], 1, 'Refusal', 'Range', 1]);
});

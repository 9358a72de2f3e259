/** Builds the image once for all files, or ends the run if there is no engine. */
import { execFileSync } from 'node:child_process';
import { docker, IMAGE } from './docker.js';

const REMEDY = 'Install and start Docker, with Compose and Buildx.';

export async function setup(): Promise<void> {
  const engine = await docker('version', '--format={{.Server.Version}} on {{.Server.Arch}}').catch(
    ({ message }: Error) => {
      // Vitest would report a thrown error as "No test files found".
      console.error(`No deployment was tested, because no Docker engine answers. ${REMEDY}\n${message}`);
      process.exit(1);
    },
  );
  console.log(`Testing the image ${IMAGE} with Docker ${engine}.`);
  if (process.env.SHOALMQ_IMAGE !== undefined) await docker('image', 'inspect', IMAGE);
  else {
    // Docker takes the argument from the environment. A machine without access to GitHub sets UWEBSOCKETS=no.
    const args = ['build', '-f', 'docs/deploy/Dockerfile', '--build-arg', 'UWEBSOCKETS', '-t', IMAGE, '.'];
    execFileSync('docker', args, { stdio: 'inherit' });
  }
}

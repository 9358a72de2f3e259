/** Fills an archive in a thread of its own, whose garbage collections cost as little as those of the archive thread. */
import { parentPort, workerData } from 'node:worker_threads';
import { fillArchive } from './reports.js';

const { dir, devices, messages } = workerData as { dir: string; devices: number; messages: number };
parentPort!.postMessage(await fillArchive(dir, devices, messages));

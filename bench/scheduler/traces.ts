import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gpuNode, type Request } from '../../test/support/scheduler/cluster.ts';
import type { Arrival } from '../../test/support/scheduler/replay.ts';
import { seededRandom } from '../../test/support/seeded-random.ts';

const NODES = 'openb_node_list_gpu_node.csv';
const PODS = 'openb_pod_list_default.csv';
const PHILLY = 'philly.csv';

export const HOW_TO_GET_TRACES = `The traces are not part of this repository. Put them into a folder, and run make bench NAME=scheduler ARGS='--traces FOLDER'

  ${NODES}, ${PODS} and any other openb_pod_list_*.csv
    Alibaba's cluster-trace-gpu-v2023, from data/csv of
    https://github.com/hkust-adsl/kubernetes-scheduler-simulator

  ${PHILLY}
    Microsoft's Philly trace, from code/data/exp/trace_job_Philly_SLO.csv of
    https://github.com/S-Lab-System-Group/ChronusArtifact
    Keep the jobs with 1 to 8 GPUs, and their submit time, duration and number of GPUs
    under the header submit_min,run_min,gpus
`;

export const findMissing = (folder: string): string[] =>
  [NODES, PODS, PHILLY].filter((file) => !existsSync(join(folder, file)));

type Row = Record<string, string | undefined>;

function readCsv(folder: string, file: string): Row[] {
  const lines = readFileSync(join(folder, file), 'utf8').trim().split(/\r?\n/);
  const [head = [], ...rows] = lines.map((line) => line.split(','));
  return rows.map((row) => Object.fromEntries(head.map((name, i) => [name, row[i]])));
}

const toRequest = ({ cpu_milli, memory_mib, num_gpu, gpu_spec }: Row): Request => ({
  resources: { cpuMillis: Number(cpu_milli), memoryMiB: Number(memory_mib) },
  devices: num_gpu === '0' ? {} : { gpu: Number(num_gpu) },
  constraints: gpu_spec ? [{ label: 'model', operator: 'in', values: gpu_spec.split('|') }] : [],
});

export function readTraces(folder: string) {
  const nodes = readCsv(folder, NODES);
  const pods = readCsv(folder, PODS);
  const lists = new Map<string, Request[]>();
  for (const file of readdirSync(folder).sort()) {
    const name = /^openb_pod_list_(.+)\.csv$/.exec(file)?.[1];
    if (name !== undefined) lists.set(name, readCsv(folder, file).map(toRequest));
  }

  // A third of the GPU tasks ask for the model of a random node that has enough GPUs.
  const random = seededRandom(1);
  const constrain = (pod: Row): Row => {
    if (pod['num_gpu'] === '0' || random.uint32() % 3 > 0) return pod;
    const large = nodes.filter(({ gpu }) => Number(gpu) >= Number(pod['num_gpu']));
    return { ...pod, gpu_spec: large[random.uint32() % large.length]?.['model'] };
  };
  lists.set('default with models', pods.map(constrain).map(toRequest));

  const bySubmit = (a: Arrival, b: Arrival): number => a.submitMs - b.submitMs;
  return {
    lists,
    nodes: nodes.map(({ gpu, cpu_milli, memory_mib, model = '' }) => ({
      ...gpuNode(Number(gpu), Number(cpu_milli) / 1000, Number(memory_mib) / 1024),
      labels: { model },
    })),
    philly: readCsv(folder, PHILLY)
      .map(({ submit_min, run_min, gpus }) => ({
        submitMs: Number(submit_min) * 60_000,
        runMs: Number(run_min) * 60_000,
        request: { devices: { gpu: Number(gpus) } },
      }))
      .sort(bySubmit),
    alibaba: pods
      .filter(({ creation_time, scheduled_time }) => scheduled_time && Number(creation_time) >= 1e7)
      .map((pod) => ({
        submitMs: Number(pod['creation_time']) * 1000,
        runMs: (Number(pod['deletion_time']) - Number(pod['scheduled_time'])) * 1000,
        request: toRequest(pod),
        isUrgent: pod['qos'] !== 'BE',
      }))
      .sort(bySubmit),
  };
}

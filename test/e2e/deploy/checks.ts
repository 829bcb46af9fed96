import { type ListParts, runProgram } from '../../runner/checks/part.ts';
import { DOCKER } from '../../runner/checks/tools.ts';

export const listParts: ListParts = () => [
  {
    name: 'setup-guide',
    what: 'The clusters of docs/operations/setup.md can be set up on machines and in containers.',
    tier: 'rotation',
    members: [
      {
        name: 'machines',
        what: 'The commands of docs/operations/setup.md set up three machines with TLS, two workers and Prometheus in under five minutes.',
        guards: [
          'src/manager/bootstrap',
          'src/manager/keys',
          'test/e2e/deploy',
          'docs/operations/setup.md',
        ],
        command: runProgram('e2e/deploy/quick-start'),
        tools: ['root', 'prometheus'],
      },
      {
        name: 'compose',
        what: "An image is built, and all managers of the compose file's cluster are stopped, killed and started at once.",
        guards: ['deploy/container', 'src/manager/bootstrap', 'docs/operations/setup.md'],
        command: runProgram('e2e/deploy/containers'),
        tools: [...DOCKER],
      },
    ],
  },
  {
    name: 'kubernetes-manifests',
    what: 'A real control plane accepts the manifests for Kubernetes, and their pods form a cluster.',
    tier: 'rotation',
    members: [
      {
        name: 'control-plane',
        what: 'A real Kubernetes control plane creates all five pods under the Pod Security level `restricted` and a quota.',
        guards: ['deploy/kubernetes'],
        command: runProgram('e2e/deploy/kubernetes'),
        tools: ['etcd', 'kube-apiserver'],
      },
      {
        name: 'pods',
        what: 'The pods for Kubernetes run as containers. A cluster is founded as the guide says, killed, and started at once.',
        guards: ['deploy/kubernetes', 'deploy/container', 'docs/operations/setup.md'],
        command: runProgram('e2e/deploy/containers', 'kubernetes'),
        tools: [...DOCKER],
      },
    ],
  },
  {
    name: 'kubernetes-kubelet',
    what: 'The shipped manifests run on a real kubelet, which needs cgroup v1.',
    tier: 'rotation',
    guards: ['deploy/kubernetes'],
    command: runProgram('e2e/deploy/kubelet'),
    tools: ['root', 'kubelet', 'containerd', 'coredns'],
  },
  {
    name: 'systemd',
    what: "The shipped units run in a QEMU guest with systemd, cgroup v2 and Docker. GUEST_TREE=folder keeps the guest's Debian.",
    tier: 'rotation',
    guards: ['deploy/systemd', 'src/worker/resources'],
    command: runProgram('e2e/deploy/systemd-guest'),
    tools: ['root', 'qemu-system-x86_64', 'debootstrap'],
  },
];

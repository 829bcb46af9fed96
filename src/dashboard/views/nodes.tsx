export const Nodes = () => <h1>Nodes</h1>;

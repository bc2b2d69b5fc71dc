# Training on two workers with torchrun. As an operator:  kubectl apply -k .  &&  kubectl logs -f -l job-name=two-workers
resources: [job.yaml]
configMapGenerator: [{name: two-workers, files: [train.py]}]

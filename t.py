import os,json,gzip,base64,traceback,copy,types
from pathlib import Path
from mlops_infra.app.addons.prepare import _chart
from mlops_infra.app.addons.helm import Helm
from mlops_infra.app.addons.files import manifests_of
from mlops_infra.model.sections.addons import UserAddon
from mlops_infra.model.site import Site
from mlops_infra.core import *
from mlops_infra.phases.addons.user.resources import *
from mlops_infra.phases.addons.user.resources import _drift
from mlops_infra.phases.addons.user.objects import Lookup
from mlops_infra.phases.addons.user.helm import LABEL
from mlops_infra.phases.addons.user.removal import Removed
from mlops_infra.phases.addons.user.phase import _resources
from mlops_infra.phases.addons.user.inputs import Prepared
from mlops_infra.model.loading.kubernetes import kubernetes_documents as kd
from mlops_infra.resources.api_inventory import Owned
site=Site(Path('cluster.yaml').absolute()); H=Helm(None); sh=Shell('h','true')
def mk(**k):
    a=UserAddon.model_validate(dict(name='c',chart='c',**k)); p=_chart(a,a.chart,site,H,('1.33.0',[]))
    return HelmRelease(a,p.chart,Lookup(p.objects,{}),(),sh)
def rec(r,n=1,status='deployed',label=True):
    m=H.template(r.addon,r.chart.archive,r.chart.values,'1.33.0',[])
    rel=dict(manifest=m,config=r.chart.values,chart=dict(metadata=dict(version='1.0.0')))
    return dict(metadata=dict(name=f'sh.helm.release.v1.c.v{n}',namespace='default',labels=dict(name='c',version=str(n),status=status,**({LABEL:r.chart.digest} if label else {}))),data=dict(release=base64.b64encode(base64.b64encode(gzip.compress(json.dumps(rel).encode()))).decode())),kd(m)
def fields(v):
    if isinstance(v,dict): return {f'f:{k}':fields(x) for k,x in v.items()}
    if isinstance(v,list): return {'k:'+json.dumps({'name':i['name']}):fields(i) for i in v}
    return {}
def facts(r,s,objs,edit=None):
    d={r._records:(s,)}
    for o in copy.deepcopy(objs):
        f=fields({k:v for k,v in o.items() if k in('data','spec')})
        o['metadata'].update(namespace='default',managedFields=[dict(manager='helm',fieldsV1=f)])
        if edit and o['kind']=='ConfigMap': o['data']['conf']=o['data']['conf'].replace('info','debug'); del f['f:data']['f:conf']
        d[Owned.of(o).probe]=o
    return Facts(d)
def show(t,c): print('##',t,'->',c and (c.reason,c.diff))
r=mk(); s,o=rec(r); show('base',r.diff(facts(r,s,o)))
Path('v.yaml').write_text('limits: null\n'); r2=mk(values='v.yaml'); show('null',r2.diff(facts(r2,s,o))); print(r.lookup.objects[0]['data']['limits'],r2.lookup.objects[0]['data']['limits'])
os.environ['PW']='postgres'; S=dict(secrets={'pw':{'env':'PW'}}); r=mk(**S); s,o=rec(r); show('short',r.diff(facts(r,s,o)))
os.environ['PW']='S3cr&t/Pass'; r=mk(**S); s,o=rec(r); show('same',r.diff(facts(r,s,o))); show('drift',r.diff(facts(r,s,o,1)))
show('install',r.diff(Facts({r._records:()})))
r2=mk(); show('secret entry removed',r2.diff(facts(r2,s,o)))
rm=Removed((),sh); c=rm.diff(Facts({rm._releases:(rec(r,2,'failed')[0],)})); print(rm._releases.selector); show('failed adoption',c); print(c.actions[1].script[-230:])
for t in ['kind: Service\napiVersion: v1\nmetadata: {name: a}\nspec:\n  clusterIP: None\n  ports:\n','kind: Service\napiVersion: v1\nmetadata:\n  name: a\n  spec: {}\n','kind: ConfigMap\napiVersion: v1\nmetadata:\n  name: a\n  annotations:\n  - a: b\n','kind: Deployment\napiVersion: apps/v1\nmetadata: {name: a}\nspec: {selector: app=x}\n']:
    Path('m.yaml').write_text(t); a=UserAddon.model_validate(dict(name='m',manifests='m.yaml'))
    try:
        p=Prepared(a,manifests_of(a,Path.cwd())); (x,)=_resources(types.SimpleNamespace(addons=(p,)),{},sh); x.diff(Facts(dict.fromkeys(x.probes(),ABSENT))); x.state(Facts(dict.fromkeys(x.probes(),{'a':1}))); print('ok')
    except Exception as e: print(repr(t),repr(e),traceback.extract_tb(e.__traceback__)[-1])
